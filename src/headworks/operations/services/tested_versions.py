"""The versions of downloaded servers that this release was tested with. `make lock` refreshes the list.

A tested version only guides a download (`conda.py`). It is part of neither a service's pin nor the name of its
environment, so a new list replaces no installed server and restarts no unit.
"""

from collections.abc import Sequence
from pathlib import Path

VERSIONS_FILE = Path(__file__).with_suffix(".txt")
# These servers may be unable to read the files of a later release of the same major version.
NOT_DOWNGRADABLE = frozenset({"mosquitto", "prometheus", "redis-server", "valkey-server"})


def read_versions() -> dict[str, str]:
    """The tested version by conda package."""
    lines = VERSIONS_FILE.read_text().splitlines()
    return dict(line.split("==") for line in lines if not line.startswith("#"))


def with_tested_versions(packages: Sequence[str], *, has_data: bool = False) -> list[str]:
    """Narrow each `NAME` or `NAME=VERSION` to the tested version, if that matches.

    With `has_data`, a later release may have written the service's files, which must remain readable.
    """
    versions = read_versions()
    narrowed = []
    for package in packages:
        name, _, requested = package.partition("=")
        tested = versions.get(name)
        matches_request = not requested or f"{tested}.".startswith(f"{requested}.")
        endangers_data = has_data and name in NOT_DOWNGRADABLE
        narrowed.append(f"{name}=={tested}" if tested and matches_request and not endangers_data else package)
    return narrowed
