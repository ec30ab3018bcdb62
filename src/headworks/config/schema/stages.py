"""The schema of stages: services that move records from a source to targets, optionally transforming them.

Read next: `config/building/stages.py`, then `headworks/stage/`.
"""

from collections.abc import Mapping
from typing import Annotated

from pydantic import Field

from headworks.config.schema.field_types import (
    Boolean,
    Command,
    Constant,
    Duration,
    ExactNumber,
    Integer,
    Scalar,
    Size,
    Text,
    one_of,
)
from headworks.config.schema.section import Section, one_or_many
from headworks.config.schema.units import Service
from headworks.connector_api.declaration import Connector
from headworks.connector_api.registry import SOURCES, TARGETS
from headworks.model.signals.writes import PER_DAY, PER_DAY_MAX
from headworks.model.stage.specs import UPSTREAM_TIMEOUT_S, LateRecords, PayloadFormat, Start, StateSpec


def _address_forms(connectors: Mapping[str, Connector]) -> str:
    schemes = (connector.scheme for connector in connectors.values())
    return ", ".join(dict.fromkeys(f"`{scheme.form or scheme.name + ':'}` for {scheme.title}" for scheme in schemes))


class StageState(Section):
    """Bounds the state that a query keeps for `previous` and `last_output`."""

    expire: Duration = Field(
        default=0.0,
        description="Forget a key after this long without a record, by the records' timestamps. `0` keeps it.",
    )
    max_size: Size = Field(
        default=StateSpec().size_bytes_max,
        description="The memory for the state of each target. At this limit, the stage waits and raises an alert.",
    )
    late: Annotated[LateRecords, one_of] = Field(
        default="skip",
        description="`skip` counts a record that is older than the newest of its key as late, and does not run the "
        "query on it. `process` takes records in the order of arrival, which is the default for a query without "
        "`previous` or `last_output`.",
    )


class Writable(Section):
    """The values that may be written to one field: a range, a list, or both."""

    min: ExactNumber | None = Field(
        default=None, description="The lowest number, in the unit of the readings. Requires `max`."
    )
    max: ExactNumber | None = Field(default=None, description="The highest number. Requires `min`.")
    values: list[Scalar] = Field(
        default=[], description="Single values, such as `[true, false]`, `[0, 2]`, or `[release]` for BACnet."
    )
    confirm: Boolean = Field(
        default=True, description="Read the value back. Turn this off for a field that the controller resets itself."
    )
    per_day: Integer = Field(
        default=PER_DAY,
        ge=1,
        le=PER_DAY_MAX,
        description="The most writes to this field of each device in 24 hours, which limits the wear of its memory.",
    )


class Stage(Service):
    """A stage is a service that moves records from a source to its targets. It also accepts all service keys."""

    from_: Text | None = Field(
        default=None,
        alias="from",
        description=f"The source: {_address_forms(SOURCES)}. A table also needs `&by=COLUMN`. `shared:TOPIC` is a "
        "cluster-wide topic on a node that has its own topics. Required, here or in the class.",
    )
    to: Annotated[list[Text], one_or_many] = Field(
        default=[],
        description=f"The target or a list of targets: {_address_forms(TARGETS)}. Every target receives all records, "
        "and a slow target does not delay the others. Required, here or in the class.",
    )
    fields: dict[str, Text] = Field(
        default={},
        description="The fields to read from each payload, by name, such as `watts: ENERGY.Power float null=-1`, "
        "`room: $topic.1` or `time: Time zone=Europe/Berlin`. A value that does not fit its type becomes null and is "
        "reported. For Modbus they are registers, such as `level: holding 0 int16 * 0.01`, and for OPC UA nodes.",
    )
    hosts: Annotated[list[Text], one_or_many] = Field(
        default=[],
        description="The devices that the host `*` stands for: a list of `NAME=HOST:PORT/UNIT`, or a file such as "
        "`csv:meters.csv` with the columns `name`, `host`, `port` and `unit_id`. Further columns become fields.",
    )
    tags: Text | None = Field(
        default=None,
        description="A file such as `csv:tags.csv` or `xlsx:tags.xlsx` with registers or nodes, besides `fields`.",
    )
    units: dict[str, Text] = Field(
        default={},
        description="The units of measurement that the console shows for a live source, by field, such as `watts: W`.",
    )
    writable: dict[str, Writable] = Field(
        default={},
        description="The fields that `hw values write` and the console may change, such as `setpoint: {min: 72, max: "
        "78}`. Nothing else can be written. With `hosts`, it applies to each device.",
    )
    device_interval: Constant | None = Field(
        default=None,
        description="How often each device of a live source reports, such as `5m`. One that is overdue is stale and "
        "raises an alert. `changes` means that silence is normal. Default: the polling interval, or a learned one.",
    )
    format: Annotated[PayloadFormat | None, one_of] = Field(
        default=None,
        description="The format of the source's payloads: `json`, which includes plain values and is the default with "
        "`fields`; `text`; `form` for `a=1&b=2`; or `influx` for InfluxDB line protocol.",
    )
    raw: Text | None = Field(
        default=None,
        description="A declared topic that keeps the unchanged payloads of an MQTT or HTTP source, so that "
        "`hw stage recompute` can apply corrected `fields` to them.",
    )
    sql: Text | None = Field(
        default=None,
        description="A SQLite SELECT statement that transforms each record, such as `select * from records where "
        "quality = 'good'`. The columns are `key`, `time`, `headers` and the fields of the value.",
    )
    lookup: dict[str, Text] = Field(
        default={},
        description="Further tables for `sql`, by name: a database table such as `service:db?table=sites`, a file such "
        "as `csv:sites.csv`, or a compacted topic. They are refreshed while the stage runs.",
    )
    state: StageState | None = Field(
        default=None, description="Expiry and size of the state behind `previous.NAME` and `last_output.NAME` in `sql`."
    )
    command: Command | None = Field(
        default=None,
        description="A program that transforms records, reading JSON lines from stdin and writing them to stdout, such "
        "as `[jq, -c, 'select(.value.ok)']`. It is started once per batch.",
    )
    plugin: Constant | None = Field(
        default=None,
        description="A Python function that transforms each record, from a package installed with `hw plugin add`.",
    )
    options: dict[str, Text] = Field(default={}, description="Keyword arguments for `plugin`, passed as strings.")
    window: Duration | None = Field(
        default=None,
        description="Run `sql` over windows of this length, based on record timestamps; for example, `1m` for "
        "per-minute averages. Default: one record at a time.",
    )
    late: Duration = Field(
        default=0.0, description="How long a window waits for late records. Also the wait of `latest`, by default `5s`."
    )
    upstream_timeout: Duration = Field(
        default=UPSTREAM_TIMEOUT_S,
        description="How long a window waits for an offline edge node, or another unresponsive upstream stage, while "
        "the others deliver. `late` is added to it.",
    )
    max_delay: Duration | None = Field(
        default=None,
        description="How long records may wait before the stage counts as unhealthy and raises an alert, for example "
        "`12h` for an uplink that is offline at night. By default, an unavailable source or target counts at once, "
        "unread input of devices after ten seconds, and another backlog after 15 minutes.",
    )
    bypass: Boolean = Field(
        default=False, description="Pass records through without applying `sql`, `command` or `plugin`."
    )
    own_process: Boolean = Field(
        default=False,
        description="Run the stage in its own process instead of the shared worker, so that it can use another CPU "
        "core. This takes at least 17 MB.",
    )
    formerly: Text | None = Field(
        default=None,
        description="Original name of a renamed stage. The stage resumes from the positions stored under this name, "
        "and its consumer groups keep the name.",
    )
    start: Annotated[Start, one_of] = Field(
        default="oldest", description="Whether a new stage starts at the `oldest` or the `newest` record."
    )
