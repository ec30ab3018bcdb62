"""Platforms with provisioned services."""

from collections.abc import Iterator
from contextlib import contextmanager

import psutil

from support.cli import Done, Site, site

IDLE = 'command: [sleep, "86400"], ready: spawned'
# A PostgreSQL client that fails permanently unless its first login succeeds.
CLIENT = """command: [sh, -c, 'psql -Xw "$DATABASE_URL" -c "%s" && echo connected && exec sleep 86400'],
    ready: {log: connected}, restart: {prevent: [1, 2]}, bind: [db]"""
LOGIN = CLIENT % "select 1"
QUICK = "upgrade: {healthy_for: 100ms}"


def database(port: int) -> str:
    return f"services:\n  db: {{use: postgresql, vars: {{port: {port}, shared_buffers: 16MB}}}}\n"


@contextmanager
def service_site() -> Iterator[Site]:
    """A site that unprivileged service users can enter when the tests run as root."""
    with site() as here:
        here.root.chmod(0o711)
        yield here


def environment_of(here: Site, unit: str) -> dict[str, str]:
    """The environment of a unit's process, once it is ready."""
    return psutil.Process(here.until(unit, "ready")["pid"]).environ()


def deploy(here: Site, app: str, text: str) -> Done:
    """Deploy an app that consists of its app.yaml."""
    source = here.root / app
    source.mkdir(exist_ok=True)
    (source / "app.yaml").write_text(f"app: {app}\n{text}")
    return here.hw("deploy", str(source))
