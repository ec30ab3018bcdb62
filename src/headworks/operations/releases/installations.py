"""Finds and changes the settings of an installation.

The settings are part of each release, so they reach all nodes and return with a rollback. Until an app has a release,
they wait in `modules/APP/installation.json`.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from headworks.client import Client
from headworks.errors import NotFound, Refused
from headworks.foundation import files
from headworks.host.releases.folders import AppFolder
from headworks.model.releases.installations import Installation

VARIABLES_MAX, VALUE_MAX = 200, 4096
_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=(.*)", re.ASCII | re.DOTALL)


def installation_of(client: Client, app: str, release: str = "") -> Installation | None:
    """The settings of the current release, or of the one with this name. None for an unknown app."""
    with suppress(NotFound):
        response = client.call("GET", f"/v1/apps/{app}/installation{release and '?release='}{quote(release)}")
        return msgspec.convert(response, Installation)
    with suppress(FileNotFoundError):
        return msgspec.json.decode(AppFolder(client.home, app).installation.read_bytes(), type=Installation)
    return None


def reserve(client: Client, installation: Installation) -> None:
    """Keep the settings of an app for its first deployment."""
    directory = AppFolder(client.home, installation.app)
    directory.path.parent.mkdir(mode=0o755, exist_ok=True)
    directory.create()
    files.replace(directory.installation, msgspec.json.encode(installation), durable=True)


def parse_variables(assignments: Iterable[str], unset: Iterable[str] = ()) -> dict[str, str | None]:
    """Parse NAME=VALUE arguments. None removes a variable. Raises Refused."""
    changes: dict[str, str | None] = dict.fromkeys(unset)
    for assignment in assignments:
        match = _ASSIGNMENT.fullmatch(assignment)
        if match is None or len(match[2]) > VALUE_MAX or not match[2].replace("\n", "").isprintable():
            hint = f"write NAME=VALUE, with up to {VALUE_MAX:,} printable characters"
            raise Refused(f"invalid variable {assignment.partition('=')[0][:80]!r}", hint=hint)
        changes[match[1]] = match[2]
    return changes


def with_variables(installation: Installation, changes: Mapping[str, str | None]) -> Installation:
    """Apply the result of `parse_variables`. Raises Refused."""
    variables = {name: value for name, value in {**installation.vars, **changes}.items() if value is not None}
    if len(variables) > VARIABLES_MAX:
        raise Refused(f"{installation.app} has more than {VARIABLES_MAX} variables", hint="move some to app.yaml")
    return replace(installation, vars=dict(sorted(variables.items())))
