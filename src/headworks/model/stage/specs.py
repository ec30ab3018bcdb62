"""The specs of stages, and the addresses of their sources and targets. Pure.

    plc.good                                          a topic of the platform
    kafka://central:9093/plant-7.minutes              a topic of another cluster
    shared:minutes                                    a cluster-wide topic, even from a node with its own topics
    postgresql://writer@db/plant?table=minutes        a table; as a source also `&by=id`
    sqlite:readings.db?table=minutes
    parquet:archive/                                  a directory of files

Read next: `headworks/connectors/`, which parses addresses; `headworks/stage/`, which moves the records.
"""

import re
from collections.abc import Mapping
from typing import Annotated, Literal, NamedTuple
from urllib.parse import quote

import msgspec

from headworks.foundation.addresses import strip_credentials
from headworks.model.alarms.rules import Alarms, RuleSpec
from headworks.model.restarts import IN_PLACE
from headworks.model.signals.writes import WritableField
from headworks.model.stage.record_counts import RecordCounts

Start = Literal["oldest", "newest"]
LateRecords = Literal["process", "skip"]
PayloadFormat = Literal["json", "text", "form", "influx"]
SHARED = "shared"  # in place of a cluster
READS_HERE = "stage"  # the first word of the offset metadata that marks a stage's position
HANDOVER_STATES = ("leaving", "paused", "joining")  # likewise, while its chain is being changed
READS_NO_MORE = ("left", "closed", "retired")  # likewise, after its chain was changed: `stage/kafka/notes.py`
FORMAT_FIELD = "$format"  # the entry of `StageSpec.fields` that stores the key `format`
ARCHIVE_BEHIND_STATUS = 75  # the exit status of a stage that has stopped before writing its archive
UNSENT_INCIDENT = "unsent incident: "  # starts the log line of an incident that the system process has not received
QUERY_FACT, MIXED_QUERIES = "query", "mixed"  # a key in the memory of a stage, and its value after an edit
UPSTREAM_TIMEOUT_S = 300.0
ONLY_CHANGES = -1.0  # in place of an interval
BY_NODE = "${node}"  # in `NodeLists`
STAGE_VARIABLE = "HEADWORKS_STAGE"
_TO = ".to."  # between stage and target
_TOPIC = re.compile(r"[A-Za-z0-9._-]{1,249}", re.ASCII)
_LIKE_SHARED = re.compile(rf"\s*{SHARED}\s*[:/][\s:/]*(.*)", re.IGNORECASE | re.DOTALL)
_OTHER = re.compile(r"[^A-Za-z0-9._-]+", re.ASCII)


class StateSpec(msgspec.Struct, frozen=True):
    """The bounds of a stage's per-key state."""

    expire_s: float = 0.0  # 0: never
    size_bytes_max: int = 256 * 1024 * 1024
    late: LateRecords = "process"


class NodeLists(msgspec.Struct, frozen=True):
    """How `hosts` and `tags` depend on the node; see `connector_api/lists/node_lists.py`."""

    devices_by: str = ""  # the variable whose value selects the rows: `BY_NODE` or a label; empty: all rows
    tags_by: str = ""
    # A digest of the rows that can apply to the node that prepared the release. Only those restart the stage.
    own_rows: str = ""
    is_idle: bool = False  # in a run: there is nothing to read on this node


class StoredLists(msgspec.Struct, frozen=True):
    """The `hosts` and `tags` of a stage, as its release was registered. The fields are those of `StageSpec`."""

    devices: str = ""
    tags: str = ""
    dated_rows: str = ""
    node_lists: NodeLists | None = None


class ReleaseLists(msgspec.Struct, frozen=True):
    """Response of GET /v1/apps/{app}/sources/{release}/lists. `stages` is keyed by their short names."""

    stages: dict[str, StoredLists]
    schema: str = "hw.release-lists/1"


class StageSpec(msgspec.Struct, frozen=True):
    """The configuration of a stage. Addresses may contain `${…}` until it starts."""

    source: str
    targets: tuple[str, ...]
    sql: str = ""
    program: tuple[str, ...] = ()
    start: Start = "oldest"  # the initial position in a topic that it has never read
    window_s: float = 0.0  # the query runs over windows of this length; 0: over each record
    late_s: float = 0.0  # how long a window or `latest` waits for late records
    instances: int = 1  # which share the partitions
    wiring: dict[str, str] = {}  # the source topic of each stage that topics connect to this one, by group
    formerly: str = ""  # the name under which its positions are stored, if not its own
    plugin: str = ""  # the name of its entry point
    options: dict[str, str] = {}  # for the plugin
    # names and definitions; the key `format` is stored as `FORMAT_FIELD`
    fields: tuple[tuple[str, str], ...] = ()
    lookups: dict[str, str] = {}  # addresses, by table name
    # None: the defaults, if the query has state
    state: StateSpec | None = None
    # for the stage that an alert rule expands to
    rule: RuleSpec | None = None
    # a topic that also receives the unchanged payloads of a source that cannot be replayed
    raw: str = ""
    # the rows of these two lists, packed by `connector_api/lists/device_lists.py`
    devices: str = ""
    tags: str = ""
    units: dict[str, str] = {}  # of measurement, by field
    # how often each device of a live source reports; 0: polled or learned; or `ONLY_CHANGES`
    device_interval_s: Annotated[float, IN_PLACE] = 0.0
    # how long windows wait for an unresponsive upstream stage while others deliver
    upstream_timeout_s: float = UPSTREAM_TIMEOUT_S
    node_lists: NodeLists | None = None
    # for reports: the past and current labels of the devices whose rows have dates; see `connector_api/lists/dates.py`
    dated_rows: Annotated[str, IN_PLACE] = ""
    # the file has `start: oldest`; see `system/requests/old_records.py`
    is_start_explicit: Annotated[bool, IN_PLACE] = False
    # by field; the system process enforces it
    writable: Annotated[dict[str, WritableField], IN_PLACE] = {}

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses of the source, the targets and the lookups."""
        return (self.source, *self.targets, *self.lookups.values())

    @property
    def lookup_topics(self) -> dict[str, str]:
        """The lookups that are topics, by table name."""
        names = {table: without_topic_options(address) for table, address in self.lookups.items()}
        return {table: name for table, name in names.items() if is_topic(name)}

    def state_problem(self, *, uses_latest: bool = False) -> str:
        """Why the query cannot have state, such as `previous`, or an empty string."""
        if any(":" in re.sub(r"\$\{[^}]*\}", "", address) for address in (self.source, *self.targets)):
            return "a query with state must read and write topics of the platform"
        if self.window_s or self.instances > 1:
            return f"a query with state cannot have {'a `window`' if self.window_s else '`instances`'}"
        if uses_latest and self.fields:
            return "a query with `latest` cannot have `fields` or `format`"
        return ""

    @property
    def payload_format(self) -> str:
        """The declared format of the source's values, if any."""
        return dict(self.fields).get(FORMAT_FIELD, "")

    @property
    def changes_records(self) -> bool:
        """Whether the targets may receive other values than the source delivers."""
        return bool(self.fields or self.tags or self.sql or self.program or self.plugin or self.rule)

    @property
    def target_topics(self) -> list[str]:
        """The names of the targets that are topics of the platform."""
        return list(filter(is_topic, map(without_topic_options, self.targets)))

    @property
    def is_idle(self) -> bool:
        """Whether the lists of this run have no rows for its node."""
        return self.node_lists is not None and self.node_lists.is_idle

    @property
    def is_capture(self) -> bool:
        """Whether the source is change capture."""
        return "capture=changes" in self.source

    def texts(self) -> dict[tuple[str | int, ...], str]:
        """All strings that may contain `${…}`, by their path in the configuration."""
        return {
            ("from",): self.source,
            ("sql",): self.sql,
            **{("to", index): text for index, text in enumerate(self.targets)},
            **{("command", index): text for index, text in enumerate(self.program)},
            **{("options", name): text for name, text in self.options.items()},
            **{("lookup", name): text for name, text in self.lookups.items()},
        }

    def position_name(self, app: str, name: str) -> str:
        """The name that identifies its consumer groups and its positions in targets, such as `main.good`."""
        return f"{app}.{self.formerly or name}"


class TargetState(msgspec.Struct, frozen=True):
    """The progress of a running stage towards one target.

    `problem` explains why no records are moving. `since` is the time of the oldest `waiting` record, or 0. The other
    counters cover the current run. Unlike in `counts`, `delivered` includes the records that a query dropped.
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
    batch_s: float = 0.0  # the delay that a window or a batch always adds
    fallback: str = ""  # why the stage runs in its own process although it could share a worker
    alarms: Alarms | None = None  # of an alert rule, once they are known
    evaluated_s: float = 0.0  # when a rule last advanced its timers, roughly, on the monotonic clock
    counts: RecordCounts | None = None  # None while the stage is starting
    missed: dict[str, int] = {}  # the input that a live source has missed, by cause
    missed_warning: str = ""  # the recent part of it, if that is significant
    advice: str = ""  # not a condition: a result that may be wrong, or a server's harmless revision
    is_device_warning: bool = False  # `warning` only sums up devices that have conditions of their own
    is_input_delayed: bool = False  # the input of devices has been left unread for so long that alarms are late


class Address(NamedTuple):
    """A source or target. `place` is the cluster, database or directory, and `name` the topic or table."""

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
    def is_platform_topic(self) -> bool:
        """Whether it is a topic of the platform, addressed by its name alone."""
        return self.kind == "topic"

    @property
    def is_remote_topic(self) -> bool:
        """Whether it is a topic that is addressed with its cluster, or with `shared:`."""
        return self.kind == "kafka"

    @property
    def is_shared(self) -> bool:
        """Whether it is `shared:TOPIC`."""
        return self.kind == "kafka" and self.place == SHARED

    @property
    def label(self) -> str:
        """A short name without secrets, for use in consumer group names."""
        if self.kind == "topic":
            return self.name
        place = strip_credentials(self.place).removeprefix(f"{self.kind}://")
        return _OTHER.sub("-", ".".join(filter(None, (self.kind, place.strip("/"), self.name))))

    @property
    def shown(self) -> str:
        """The address for display, without credentials and options."""
        if self.kind == "topic":
            return self.name
        place = strip_credentials(self.place).removeprefix(f"{self.kind}://")
        if self.kind == "kafka":
            return f"{SHARED}:{self.name}" if self.is_shared else f"kafka://{place}/{self.name}"
        option = next((option for option in ("tables", "stream") if option in self.options), "")
        table = self.name and (f"?{option}={self.options[option]}" if option else f"?table={self.name}")
        return f"{self.kind}:{'//' * self.place.startswith(self.kind + '://')}{place}{table}"


def calls_latest(sql: str) -> bool:
    """A quick test for `latest`, which needs no SQLite. `records/sql/latest.py` parses the calls."""
    return re.search(r"(?i)\blatest\s*\(\s*'", sql) is not None


def stage_in(environment: Mapping[str, str]) -> StageSpec:
    """The spec in the environment of a stage's run, in which all variables are resolved."""
    return msgspec.json.decode(environment[STAGE_VARIABLE], type=StageSpec)


def group_of(stage: str, target: Address) -> str:
    """The consumer group in which a stage, such as `main.good`, reads for a target."""
    return f"{stage}{_TO}{target.label}"


def stage_of_group(group: str) -> str:
    """The `position_name` in a group's name; empty unless the group belongs to a stage."""
    name, to, _ = group.partition(_TO)
    return name if to else ""


def is_position(group: str, metadata: str) -> bool:
    """Whether a committed offset with this group and metadata is the position of a stage."""
    return _TO in group and metadata.partition(" ")[0] in (READS_HERE, *HANDOVER_STATES)


def is_of_other_topic(group: str, metadata: str, topic_id: str) -> bool:
    """Whether this offset is a position in another source, which a stage stores with its target topic."""
    return is_position(group, metadata) and not metadata.partition(" ")[2].startswith(topic_id)


def target_of_group(group: str) -> str:
    """The target's label in a group's name; empty unless the group belongs to a stage."""
    return group.partition(_TO)[2]


def is_group_of_rule(group: str) -> bool:
    """Whether a group is named like that of an alert rule, such as `main.alert-hot.to.alerts.hot`."""
    return stage_of_group(group).partition(".")[2].startswith("alert-") and target_of_group(group).startswith("alerts.")


def units_of_group(group: str) -> tuple[str, ...]:
    """The possible full names of the unit after which a consumer group is named."""
    name = group.partition(_TO)[0]
    return name, name.replace(".", "/", 1), f"main/{name}"


def shared_name(text: str) -> str | None:
    """The topic in `shared:TOPIC`, or None for other addresses. Raises ValueError for a mistyped one."""
    match = _LIKE_SHARED.fullmatch(text)
    if match is None:
        return None
    name = match[1].rstrip()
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


def quote_password(secret: str) -> str:
    """Percent-encode a password for use in an address."""
    return quote(secret, safe="")
