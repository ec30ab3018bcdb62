"""Steps that the tests of all shipped recipes share. The service is `server`; `api` and `worker` are its clients."""

import json
import os
import shutil
from contextlib import suppress
from typing import Any

import psutil
import yaml

from headworks.config.recipes.programs import find_on_machine, programs_of
from headworks.config.recipes.recipe import RECIPE_FILE, SHIPPED
from headworks.errors import NotFound
from support import conda
from support.cli import Site
from support.ports import free_port
from support.recipes import IDLE

WORKER = f"  worker: {{{IDLE}, bind: [server]}}\n"


def service_of(recipe: str, **variables: Any) -> dict[str, Any]:
    """A declaration with free ports. Fetches the packages unless the server is installed."""
    programs, definition = programs_of(SHIPPED / recipe), yaml.safe_load((SHIPPED / recipe / RECIPE_FILE).read_text())
    try:
        find_on_machine(programs, "", os.defpath)
    except NotFound:
        conda.channel(*programs.packages())
    return {"use": recipe, "vars": {name: free_port() for name in definition["ports"]} | variables}


def declare(recipe: str, env: dict[str, str] | None = None, **variables: Any) -> str:
    """The services `server` and `api`."""
    server = service_of(recipe, **variables) | {"env": env or {}}
    return f"services:\n  server: {json.dumps(server)}\n  api: {{{IDLE}, bind: [server]}}\n"


def assert_confined(here: Site, unit: str = "server") -> None:
    """The server is unprivileged and listens on loopback, and no command line contains a password."""
    server = psutil.Process(here.until(unit, "ready")["pid"])
    assert server.uids().effective != 0
    assert {connection.laddr.ip for connection in server.net_connections()} == {"127.0.0.1"}
    passwords = [path.read_text().strip() for path in (here.home / "secrets").glob("*.password")]
    for process in psutil.Process(here.pid("boot")).children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            assert not any(password in " ".join(process.cmdline()) for password in passwords)


def back_up(here: Site) -> None:
    """Take a complete backup for `restore`."""
    here.hw("backup", str(here.root / "backup.tar.gz")).good()


def restore(here: Site) -> None:
    """Restore into an empty home and start it with a new admin password."""
    here.hw("down").good()
    shutil.rmtree(here.home)
    here.hw("restore", str(here.root / "backup.tar.gz")).good()
    if (secret := here.home / "secrets/server.admin.password").exists():
        secret.write_text('it\'s-"rotated"')
    assert any((here.home / "volumes/main/server").iterdir()) and not list(here.home.glob("volumes/main/server.dump*"))
    here.hw("up", "--wait").good()
    here.until("api", "ready")
