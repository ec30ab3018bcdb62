"""The PostgreSQL service from docs/operations/backup-hooks.md, adapted to this machine."""

import os
import re
from pathlib import Path

from support.cli import Site
from support.postgresql import program

PAGE = Path(__file__).parents[2] / "docs/operations/backup-hooks.md"
PASSWORD = "correct-horse-battery"


def database_service(here: Site, port: int, *, in_app: bool = False) -> str:
    """Create the secret and return `services:` with the service `db`. More services can be appended."""
    here.root.chmod(0o711)
    here.home.mkdir(mode=0o711, exist_ok=True)
    secret = here.home / "secrets/postgres"
    secret.parent.mkdir(mode=0o700, exist_ok=True)
    secret.touch(mode=0o600)
    secret.write_text(PASSWORD)
    text: str = re.findall(r"```yaml\n(services:\n  db:.*?)```", PAGE.read_text(), re.DOTALL)[0]
    text = text.replace("/usr/lib/postgresql/15/bin", os.path.dirname(program("initdb"))).replace("5432", str(port))
    text = text if in_app else re.sub(r" +upgrade:.*\n", "", text)
    return text if os.geteuid() == 0 else re.sub(r" +user: postgres.*\n", "", text)


def database_url(port: int, database: str = "postgres") -> str:
    """The superuser's connection URL."""
    return f"postgresql://postgres:{PASSWORD}@127.0.0.1:{port}/{database}"
