"""Stores the definitions of replicated services in the home, so that they are available without any other node."""

from pathlib import Path
from typing import Any

import msgspec

from headworks.errors import Corrupt
from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.home import Layout
from headworks.model.cluster.replication import Definition

BACKUP_SOURCE_FILE = "backup.source"  # the `download_env` of the command that applied this node's `backup:`


def read_definitions(home: str | Path, *, with_backup: bool = False) -> dict[str, Definition]:
    """All definitions by name, including those of removed services. Raises Corrupt."""
    definitions = {}
    for path in sorted(Path(home, Layout.REPLICATED).glob("*.json")):
        try:
            definitions[path.stem] = msgspec.json.decode(path.read_bytes(), type=Definition)
        except (OSError, msgspec.DecodeError) as error:
            raise Corrupt(f"cannot read {path}: {error}", hint="delete it; the other nodes send it again") from None
    return {name: item for name, item in definitions.items() if with_backup or not item.is_backup}


def write_record(home: str | Path, name: str, value: object) -> None:
    """Durably store a file next to the definitions."""
    directory = Path(home, Layout.REPLICATED)
    directory.mkdir(mode=0o700, exist_ok=True)
    files.sync(directory.parent)
    files.replace(directory / name, msgspec.json.encode(value), durable=True, shared=True)


def read_record(home: str | Path, name: str, shape: Any) -> Any:
    """Read a file that can be recreated. Returns None if it is missing or corrupt."""
    return read_json(Path(home, Layout.REPLICATED, name), shape)


def join_times(home: str | Path) -> dict[str, float]:
    """The time at which each node joined the cluster, from the file that `system/cluster/members.py` writes."""
    try:
        members = msgspec.json.decode(Path(home, Layout.NODE_MEMBERS).read_bytes())
    except OSError, msgspec.DecodeError:
        return {}
    return {name: seen["member"]["joined_at"] for name, seen in members.items()}
