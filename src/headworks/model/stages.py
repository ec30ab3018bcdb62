"""Stages: what `stages:` asks for, and the addresses of their sources and targets. Pure.

    plc.good                                          a topic of the platform
    kafka://central:9093/plant-7.minutes              a topic of another cluster
    shared:minutes                                    a topic of all nodes, also from a node with topics of its own
    postgresql://writer@db/plant?table=minutes        a table; as a source also `&by=id`
    sqlite:readings.db?table=minutes
    parquet:archive/                                  a folder of files

Read next: `headworks/stage/`, the program that moves the records.
"""

from __future__ import annotations

import re
from typing import Literal, NamedTuple
from urllib.parse import quote, unquote

import msgspec

from headworks.addresses import without_login

Start = Literal["oldest", "newest"]
AddressKind = Literal["topic", "kafka", "postgresql", "sqlite", "parquet"]
KAFKA_PORT = 9092
SHARED = "shared"  # in place of a cluster
OPTIONS = {  # by kind: what stands behind the `?` and is for us
    "postgresql": ("table", "by"),
    "sqlite": ("table", "by"),
    "parquet": ("every",),
}
NEEDS_TABLE = ("postgresql", "sqlite")
EXAMPLES = {
    "kafka": "kafka://central:9093/readings",
    "postgresql": "postgresql://writer@db/plant?table=readings",
    "sqlite": "sqlite:readings.db?table=readings",
    "parquet": "parquet:archive/",
}
READS_HERE = "stage"  # the first word of the metadata of an offset that is the position of a stage
HANDS_OVER = ("leaving", "paused", "joining")  # likewise, while its chain is changed
READS_NO_MORE = ("left", "closed", "retired")  # likewise, after its chain was changed: `stage/notes.py`
_TO = ".to."  # between stage and target
_SCHEME = re.compile(r"([a-z]+):(.*)", re.ASCII | re.DOTALL)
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


class Address(NamedTuple):
    """Where records come from or go to. `place`: the cluster, database or folder; `name`: the topic or table."""

    kind: AddressKind
    place: str
    name: str
    options: dict[str, str]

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
        return f"{self.kind}:{'//' * (self.kind == 'postgresql')}{place}{self.name and '?table='}{self.name}"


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


def parse_address(text: str) -> Address:
    """The parts of an address. ValueError, with a sentence that says what would be right."""
    if (name := shared_name(text)) is not None:
        return Address("kafka", SHARED, name, {})
    found = _SCHEME.fullmatch(text)
    if found is None:
        if not _is_name(text):
            raise ValueError(f"`{text}` cannot be the name of a topic")
        return Address("topic", "", text, {})
    kind, rest = found.groups()
    kind = "postgresql" if kind == "postgres" else kind
    if kind == "kafka":
        return _kafka(rest)
    if kind not in OPTIONS:
        possible = ", ".join(f"{one}:" for one in (SHARED, *EXAMPLES))
        raise ValueError(f"there is no `{kind}:` here; possible are a topic, {possible}")
    place, _, query = rest.partition("?")
    pairs = [part.partition("=") for part in query.split("&") if part]
    ours = {name: unquote(value) for name, _, value in pairs if name in OPTIONS[kind]}
    theirs = "&".join(f"{name}={value}" for name, _, value in pairs if name not in OPTIONS[kind])
    if theirs and kind != "postgresql":
        raise ValueError(f"`{theirs.partition('=')[0]}` is no option of `{kind}:`")
    if kind in NEEDS_TABLE and not ours.get("table"):
        raise ValueError(f"this names no table; write {EXAMPLES[kind]}")
    if not place.strip("/") and kind != "postgresql":
        raise ValueError(f"this names no {'folder' if kind == 'parquet' else 'file'}; write {EXAMPLES[kind]}")
    name = ours.pop("table", "")
    if kind == "postgresql":
        return Address("postgresql", f"postgresql:{place}{theirs and '?'}{theirs}", name, ours)
    return Address("sqlite" if kind == "sqlite" else "parquet", unquote(place), name, ours)


def shown_address(address: str) -> str:
    """Without passwords. An address whose variables stand for several of its parts cannot be taken apart yet."""
    try:
        return parse_address(address).shown
    except ValueError:
        return without_login(address)


def shared_name(text: str) -> str | None:
    """The topic in `shared:TOPIC`; None for other addresses. ValueError for what is meant as one, but mistyped."""
    found = _LIKE_SHARED.fullmatch(text)
    if found is None:
        return None
    name = found[1].rstrip()
    if not name:
        raise ValueError(f"no topic follows `{SHARED}:`; write {SHARED}:readings, without a space")
    if not _is_name(name):
        raise ValueError(f"`{name}` cannot be the name of a topic; only that follows `{SHARED}:`, no node or option")
    if text != f"{SHARED}:{name}":
        raise ValueError(f"write `{SHARED}:{name}`: `{SHARED}` in lower case, one colon, no spaces or slashes")
    return name


def _is_name(text: str) -> bool:
    return bool(_TOPIC.fullmatch(text)) and text not in (".", "..")


def is_topic(text: str) -> bool:
    """Whether an address is that of a topic of the platform; not if that is known only when the stage starts."""
    try:
        return "${" not in text and parse_address(text).kind == "topic"
    except ValueError:
        return False


def _kafka(rest: str) -> Address:
    servers, slash, topic = rest.removeprefix("//").partition("/")
    topic, _, query = topic.partition("?")
    if not servers or not slash or not _TOPIC.fullmatch(topic):
        raise ValueError(f"this names no topic of a cluster; write {EXAMPLES['kafka']}")
    with_ports = (one if re.search(r":\d+$", one) else f"{one}:{KAFKA_PORT}" for one in servers.split(","))
    return Address("kafka", f"kafka://{','.join(with_ports)}{query and '?'}{query}", topic, {})


def quoted(secret: str) -> str:
    """A password as it stands in an address."""
    return quote(secret, safe="")
