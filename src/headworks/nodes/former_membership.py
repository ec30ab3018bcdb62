"""The settings and apps that a home keeps after it leaves a cluster, stored in `runtime/node/former.json`.

`hw node invite` and `hw node join` use the settings as defaults, so a node behind nginx stays on port 443.

Read next: `system/cluster/apps/orphaned_apps.py`.
"""

from pathlib import Path

import msgspec

from headworks.errors import Corrupt
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.cluster.assignments import AppAssignment


class FormerMembership(msgspec.Struct, frozen=True):
    """`address` has no host if the host was detected. `orphans`: the assignments that the node still runs, by app."""

    platform: str = ""
    node: str = ""
    address: str = ""
    listen: str = ""
    labels: dict[str, str] = {}
    orphans: dict[str, AppAssignment] = {}


def load(home: str | Path) -> FormerMembership:
    """The record of this home; empty if it never left a cluster."""
    path = Path(home, Layout.NODE_FORMER)
    try:
        return msgspec.json.decode(path.read_bytes(), type=FormerMembership)
    except FileNotFoundError:
        return FormerMembership()
    except (OSError, msgspec.DecodeError) as error:
        raise Corrupt(f"cannot read {path}: {error}", hint="remove the file, and pass --node and --address") from error


def save(home: str | Path, former: FormerMembership) -> None:
    """Replace the record."""
    files.replace(Path(home, Layout.NODE_FORMER), msgspec.json.encode(former), durable=True)
