"""Stages: what `stages:` asks for, and the addresses of their sources and targets. Pure.

    plc.good                                          a topic of the platform
    kafka://central:9093/plant-7.minutes              a topic of another cluster
    shared:minutes                                    a topic of all nodes, also from a node with topics of its own
    postgresql://writer@db/plant?table=minutes        a table; as a source also `&by=id`
    sqlite:readings.db?table=minutes
    parquet:archive/                                  a folder of files

Read next: `headworks/connectors/`, which parses addresses; `headworks/stage/`, which moves the records.
"""

from __future__ import annotations

import re
from typing import Literal, NamedTuple
from urllib.parse import quote

import msgspec

from headworks.addresses import without_login

Start = Literal["oldest", "newest"]
SHARED = "shared"  # in place of a cluster
READS_HERE = "stage"  # the first word of the metadata of an offset that is the position of a stage
HANDS_OVER = ("leaving", "paused", "joining")  # likewise, while its chain is changed
READS_NO_MORE = ("left", "closed", "retired")  # likewise, after its chain was changed: `stage/notes.py`
_TO = ".to."  # between stage and target
_TOPIC = re.compile(r"[A-Za-z0-9._-]{1,249}", re.ASCII)
_LIKE_SHARED = re.compile(rf"\s*{SHARED}\s*[:/][\s:/]*(.*)", re.IGNORECASE | re.DOTALL)
_OTHER = re.compile(r"[^A-Za-z0-9._-]+", re.ASCII)


class StageSpec(msgspec.Struct, frozen=True):
    """What a stage does. Addresses may hold `${…}` until it starts."""

    source: str
    targets: tuple[str, ...]
    sql: str = ""
    program: tuple[str, ...] = ()
    start: Start = "oldest"  # where it begins in a topic that it has never read
    window_s: float = 0.0  # the query sees all records of so much time; 0: one record
    late_s: float = 0.0  # so long a window waits for late records
    instances: int = 1  # which share the partitions
    wiring: dict[str, str] = {}  # of all stages that topics connect with this one: by group, the topic that it reads
    formerly: str = ""  # the name under which its positions are kept, if that is not its own
    plugin: str = ""  # the name of its entry point
    options: dict[str, str] = {}  # for the plugin
    fields: tuple[tuple[str, str], ...] = ()  # names and definitions, for a Modbus source

    @property
    def target_topics(self) -> list[str]:
        """The names of the targets that are topics of the platform."""
        return list(filter(is_topic, map(without_topic_options, self.targets)))

    def texts(self) -> dict[tuple[str | int, ...], str]:
        """All that may hold `${…}`, by its place in the configuration."""
        return {
            ("from",): self.source,
            ("sql",): self.sql,
            **{("to", at): text for at, text in enumerate(self.targets)},
            **{("command", at): text for at, text in enumerate(self.program)},
            **{("options", name): text for name, text in self.options.items()},
        }

    def position_name(self, app: str, name: str) -> str:
        """What its groups, and its positions in the targets, are named after: `main.good`."""
        return f"{app}.{self.formerly or name}"


class TargetState(msgspec.Struct, frozen=True):
    """How a running stage gets on with one target. `problem`: why no records move; empty while they can. `since`: the
    time of the oldest record that is `waiting`; 0 when none is. The other numbers count records of this run.
    """

    target: str
    group: str = ""
    source: str = ""
    problem: str = ""
    waiting: int = 0
    since: float = 0.0
    delivered: int = 0
    dead: int = 0
    late: int = 0
    lost: int = 0
    warning: str = ""  # why the result may be incomplete or wrong
    batch_s: float = 0.0  # how long records wait in any case, for a window or a batch


class Address(NamedTuple):
    """Where records come from or go to. `place`: the cluster, database or folder; `name`: the topic or table."""

    kind: str  # the name of the scheme
    place: str
    name: str
    options: dict[str, str]
    resource: str = ""  # an MQTT filter, or the path and query of a URL; not part of `label` or `shown`

    @property
    def in_kafka(self) -> bool:
        """Whether it is a topic, in any cluster."""
        return self.kind in ("topic", "kafka")

    @property
    def is_shared(self) -> bool:
        """Whether it is `shared:TOPIC`."""
        return self.kind == "kafka" and self.place == SHARED

    @property
    def label(self) -> str:
        """A short name without secrets, as a part of names of consumer groups."""
        if self.kind == "topic":
            return self.name
        place = without_login(self.place).removeprefix(f"{self.kind}://")
        return _OTHER.sub("-", ".".join(filter(None, (self.kind, place.strip("/"), self.name))))

    @property
    def shown(self) -> str:
        """The address for people, without user, password and settings."""
        if self.kind == "topic":
            return self.name
        place = without_login(self.place).removeprefix(f"{self.kind}://")
        if self.kind == "kafka":
            return f"{SHARED}:{self.name}" if self.is_shared else f"kafka://{place}/{self.name}"
        return (
            f"{self.kind}:{'//' * self.place.startswith(self.kind + '://')}{place}{self.name and '?table='}{self.name}"
        )


def group_of(stage: str, target: Address) -> str:
    """The consumer group with which a stage reads for a target. `stage`: `main.good`."""
    return f"{stage}{_TO}{target.label}"


def stage_of_group(group: str) -> str:
    """The `position_name` in a group; empty if that is no group of a stage."""
    name, to, _ = group.partition(_TO)
    return name if to else ""


def is_position(group: str, metadata: str) -> bool:
    """Whether an offset of this group, with this metadata, says where a stage reads."""
    return _TO in group and metadata.partition(" ")[0] in (READS_HERE, *HANDS_OVER)


def is_of_other_topic(group: str, metadata: str, topic_id: str) -> bool:
    """Whether a stage keeps this offset at the topic that it writes, while it means a place in a source elsewhere."""
    return is_position(group, metadata) and not metadata.partition(" ")[2].startswith(topic_id)


def target_of_group(group: str) -> str:
    """The label of the target in a group; empty if that is no group of a stage."""
    return group.partition(_TO)[2]


def units_of_group(group: str) -> tuple[str, ...]:
    """The full names that the unit with this consumer group can have: groups are named after units."""
    name = group.partition(_TO)[0]
    return name, name.replace(".", "/", 1), f"main/{name}"


def shared_name(text: str) -> str | None:
    """The topic in `shared:TOPIC`; None for other addresses. ValueError for what is meant as one, but mistyped."""
    found = _LIKE_SHARED.fullmatch(text)
    if found is None:
        return None
    name = found[1].rstrip()
    if not name:
        raise ValueError(f"missing topic name after `{SHARED}:`; write {SHARED}:readings, without a space")
    if not is_topic(name):
        raise ValueError(f"invalid topic name `{name}`; `{SHARED}:` takes only a topic name, without a node")
    if text != f"{SHARED}:{name}":
        raise ValueError(f"write `{SHARED}:{name}`, with `{SHARED}` in lower case, one colon, and no spaces or slashes")
    return name


def is_topic(text: str) -> bool:
    """Whether the text is a valid topic name, and so the address of a topic of the platform."""
    return bool(_TOPIC.fullmatch(text)) and text not in (".", "..")


def without_topic_options(address: str) -> str:
    """`good` for `good?every=10s`, likewise with `shared:`. Other addresses are returned unchanged."""
    name = address.partition("?")[0]
    return name if is_topic(name.removeprefix(f"{SHARED}:")) else address


def quoted(secret: str) -> str:
    """A password as it stands in an address."""
    return quote(secret, safe="")
