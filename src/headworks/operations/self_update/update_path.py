"""Refuses to update a running platform from before the previous release, which cannot run beside this version.

A stopped home of any release opens directly. An older `hw self-update` runs the new version only for its test start, so
that (`system/__main__.py`) runs this module: `python -m headworks.operations.self_update.update_path SCRATCH_HOME`.
"""

import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from headworks.client import Client, find_home
from headworks.client.responses import NodeList, Platform
from headworks.errors import Error, Refused
from headworks.home import apps_directory
from headworks.host.platform_versions import versions_of
from headworks.names import short
from headworks.operations.backup.writing import stored_state

PREVIOUS_RELEASE = "0.6.0"
RESPONSE_S = 10.0


def check_update_path(home: Path) -> None:
    """Raise Refused if a system process or a stage from before the previous release would run beside this version."""
    if not find_home.is_running(home):
        return
    for subject, version in _running_versions(home):
        if _is_too_old(version):
            hint = f"update it to {PREVIOUS_RELEASE} first, or stop it with `hw down` and start it with the new version"
            raise Refused(f"cannot update while {subject} runs Headworks {version}", hint=hint, code="older_version")
    if stages := " ".join(_older_stages(home)):
        message = f"cannot update while stages from before {PREVIOUS_RELEASE} are running"
        raise Refused(message, hint=f"run `hw restart {stages}`", code="older_version")


def _running_versions(home: Path) -> Iterator[tuple[str, str]]:
    """An update must also be able to replace a system process that does not respond."""
    client = Client(home, read_s=RESPONSE_S).at_once()
    with suppress(Error):
        yield "this platform", client.fetch(Platform, "GET", "/v1/platform")["version"]
        for node in client.fetch(NodeList, "GET", "/v1/nodes")["nodes"]:
            if node["state"] == "up" and not node["here"]:
                yield f"node {node['name']}", node["version"]


def _older_stages(home: Path) -> list[str]:
    """The stages that have kept running since an update from such a version."""
    versions = versions_of(home)
    older = [version for version in (versions.versions if versions else ()) if _is_too_old(version.name)]
    replaced_at = max((version.ended_at or 0.0 for version in older), default=0.0)
    state = stored_state(home)
    return [
        short(instance.name)
        for instance in state.instances.values()
        if instance.run is not None and (unit := state.spec_of(instance)) is not None and unit.stage is not None
        if (instance.run.started_at or replaced_at) < replaced_at
    ]


def _is_too_old(version: str) -> bool:
    """Only the first three numbers count, so `0.6.0+2` is `0.6.0`. An unknown version is accepted."""
    numbers, oldest = ([*map(int, re.findall(r"[0-9]+", text)[:3])] for text in (version, PREVIOUS_RELEASE))
    return bool(numbers) and numbers < oldest


def _home_of(scratch_home: Path) -> Path:
    """The home that a test start belongs to. Its copy is in the apps directory, which may be outside the home."""
    apps = scratch_home.parent.parent.resolve()
    homes = (home for home in find_home.known_homes() if Path(apps_directory(home)).resolve() == apps)
    return next(homes, apps.parent)


if __name__ == "__main__":
    try:
        check_update_path(_home_of(Path(sys.argv[1])))
    except Refused as refusal:
        sys.stdout.write(f"{refusal.message}; {refusal.hint}")
