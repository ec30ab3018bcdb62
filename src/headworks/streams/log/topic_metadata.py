"""Topic metadata in `<home>/metadata/`: one JSON file per topic, replaced atomically.

The file is authoritative, and the topic's directories in `<home>/data/` follow from it. A directory without metadata
gets a new file, because records are worth more than settings. A deletion therefore leaves a marker until it is
complete. A topic with corrupt metadata is unavailable until the file is repaired or removed. Used by `log.py`. Read
next: `topic_settings.py`.
"""

import json
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any
from uuid import UUID, uuid4

from msgspec import Struct, field

from headworks.errors import Corrupt, Refused
from headworks.foundation import disk_reserve
from headworks.native.files import file_system_status, is_valid_name, read_file, replace_file
from headworks.native.machine import memory_bytes
from headworks.streams.log.segment import path_of, sync_directory
from headworks.streams.log.topic_settings import TopicSettings, settings_of

SCHEMA = "hw.topic/1"
PARTITIONS_MAX = 10_000
PARTITION_FILES, PARTITION_BYTES = 7, 8 * 1024  # inodes and memory per active partition
MEMORY_DIVISOR = 4  # partitions may use a quarter of the machine's memory
DELETED = ".gone"  # short, because a topic name may have 249 characters and a file name 255
_NAME = re.compile(r"[A-Za-z0-9._-]{1,249}")


class Topic(Struct, frozen=True):
    """A topic. `configs` holds the explicit settings under Kafka's names; `settings` includes the defaults."""

    name: str
    id: UUID
    partitions: int
    configs: Mapping[str, str] = field(default_factory=dict)
    settings: TopicSettings = field(default_factory=TopicSettings)
    internal: bool = False
    read_only: bool = False
    created_ms: int = 0

    @property
    def has_default_retention(self) -> bool:
        """Whether no limit was set, so that consumed records may be deleted early when the disk is low."""
        is_plain = self.settings.delete and not (self.settings.compact or self.internal)
        return is_plain and "retention.ms" not in self.configs and self.settings.retention_bytes < 0


def check(name: str, partitions: int, configs: Mapping[str, str]) -> TopicSettings:
    """Validate the definition of a topic, and return its settings."""
    if not _NAME.fullmatch(name) or name in {".", ".."}:
        raise Refused(
            f"cannot use {name!r} as a topic name",
            hint="use up to 249 letters, digits, '.', '_' and '-'",
            code="invalid_topic",
        )
    if not 1 <= partitions <= PARTITIONS_MAX:
        raise Refused(
            f"cannot create {partitions} partitions",
            hint=f"use 1 to {PARTITIONS_MAX} partitions",
            code="invalid_partitions",
        )
    return settings_of(configs)


def check_file_name(directory: Path, name: str, existing: Iterable[str]) -> None:
    """Raises Refused if a new topic cannot have files of its own."""
    if not is_valid_name(path_of_topic(directory, name).name):
        reason = "Windows reserves it for a device"
    elif twin := case_twin(directory, name, existing):
        reason = f"this file system does not distinguish it from the topic {twin!r}"
    else:
        return
    raise Refused(f"cannot use {name!r} as a topic name: {reason}", hint="choose another name", code="invalid_topic")


def case_twin(directory: Path, name: str, existing: Iterable[str]) -> str:
    """The topic whose files a new name would share on a case-insensitive file system, or an empty string."""
    if not os.path.exists(path_of_topic(directory, name)):
        return ""
    return next((other for other in existing if other.lower() == name.lower()), "")


def partitions_max() -> int:
    """The number of partitions that this machine's memory can support."""
    return memory_bytes() // MEMORY_DIVISOR // PARTITION_BYTES


def check_room(data: Path, count: int, more: int) -> None:
    """Raises Refused when the machine cannot serve `more` partitions in addition to the `count` that exist."""
    disk = file_system_status(data)
    for limit, resource in (
        (partitions_max() - count, "memory"),
        (disk.f_favail // PARTITION_FILES if disk.f_files else more, f"the number of free inodes for {data}"),
    ):
        if more > limit:
            raise Refused(
                f"cannot add {more} partitions to the existing {count}: this machine has capacity for {max(0, limit)} "
                "more",
                hint=f"delete unused topics or create fewer partitions; the limiting factor is {resource}",
                code="invalid_partitions",
            )


def path_of_topic(directory: Path, name: str) -> Path:
    """The path of a topic's metadata file."""
    return directory / f"{name}.json"


def save(directory: Path, topic: Topic) -> None:
    """Write a topic's metadata durably."""
    data = {
        "schema": SCHEMA,
        "name": topic.name,
        "id": str(topic.id),
        "partitions": topic.partitions,
        "configs": dict(topic.configs),
        "internal": topic.internal,
        "created_ms": topic.created_ms,
    }
    disk_reserve.replace(path_of_topic(directory, topic.name), json.dumps(data, indent=1).encode(), durable=True)


def mark_deleted(directory: Path, name: str) -> Path:
    """Commit a deletion by renaming the metadata file. Return this marker, which stays until the data is removed."""
    marker = directory / f"{name}{DELETED}"
    replace_file(path_of_topic(directory, name), marker)
    sync_directory(directory)
    return marker


def unfinished_deletions(directory: Path) -> dict[str, Path]:
    """The markers of interrupted deletions, by topic name."""
    markers = {path.name.removesuffix(DELETED): path for path in directory.glob(f"*{DELETED}")}
    return {name: path for name, path in markers.items() if _NAME.fullmatch(name)}  # not the redo log


def partition_directories(data: Path, name: str) -> list[Path]:
    """The existing partition directories of a topic, regardless of its metadata."""
    directories = (directory for directory in data.glob(f"{name}-*") if directory.name[len(name) + 1 :].isdigit())
    return sorted(directories, key=lambda directory: int(directory.name.rpartition("-")[2]))


def missing_directory_error(directory: Path) -> Corrupt:
    """Build the error for a partition whose directory is missing."""
    return Corrupt(
        f"cannot use {directory.name}: the directory {directory}, which held all its records, is missing",
        hint="restore the directory, or start with an empty partition: "
        f"hw topic repair {directory.name.rpartition('-')[0]}",
        code="damaged_topic",
        file=str(path_of(directory, 0)),
        position=0,
    )


def load(directory: Path) -> tuple[dict[str, Topic], dict[str, Corrupt]]:
    """Return all topics by name, and an error for each topic whose metadata is corrupt."""
    topics: dict[str, Topic] = {}
    damaged: dict[str, Corrupt] = {}
    for path in sorted(directory.glob("*.json")):
        try:
            text = read_file(path).decode(errors="replace")
        except FileNotFoundError:  # deleted concurrently
            continue
        if SCHEMA not in text and '"partitions"' not in text:
            continue  # the directory also holds unrelated files
        try:
            topics[path.stem] = _read(path.stem, json.loads(text))
        except (ValueError, KeyError, TypeError, AttributeError, Refused) as error:
            damaged[path.stem] = Corrupt(
                f"cannot use topic {path.stem}: its metadata file {path} is corrupt ({error})",
                hint="restore the file from a backup, or remove it while the platform is down; no records are lost",
                code="damaged_topic",
                file=str(path),
            )
    return topics, damaged


def _read(name: str, data: dict[str, Any]) -> Topic:
    if (data["schema"], data["name"]) != (SCHEMA, name):
        raise ValueError("the metadata does not match the topic")
    settings = check(name, data["partitions"], data["configs"])
    return Topic(
        name=name,
        id=UUID(data["id"]),
        partitions=data["partitions"],
        configs=data["configs"],
        settings=settings,
        internal=bool(data["internal"]),
        created_ms=int(data["created_ms"]),
    )


def recreated(name: str, directories: Sequence[Path]) -> Topic:
    """Build replacement metadata for a topic. Its former retention is unknown, so it keeps everything."""
    internal = name.startswith("__")
    configs = {"cleanup.policy": "compact"} if internal else {"retention.ms": "-1"}
    partitions = int(directories[-1].name.rpartition("-")[2]) + 1
    return Topic(name, uuid4(), partitions, configs, settings_of(configs), internal)
