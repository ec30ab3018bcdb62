"""The schema of configuration files: their keys, types and descriptions.

These models are the single source for validation, defaults, `hw explain`, the JSON Schema and the reference page. A
test fails if a field has no description or is missing from `examples/reference/platform.yaml`. Keys planned for future
releases are not defined here; `LATER` only improves the error message for them.

Values arrive as `TypedText`s, which carry both the source text and the typed value. Text fields accept any scalar as
written. Typed fields use its value, and may be a `${variable}`, which is resolved at load time.

Read next: `units.py` for services and tasks, `field_types.py` for the field types, `building/build.py` for the specs
that are built from the models.
"""

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field

from headworks.config.reading.yaml_nodes import TypedText, typed_text
from headworks.config.schema.alerts import Alerts, AppAlerts
from headworks.config.schema.backup import Backup
from headworks.config.schema.broker import Broker
from headworks.config.schema.console import AnyConsole
from headworks.config.schema.dashboards import Dashboard
from headworks.config.schema.field_types import (
    Boolean,
    Constant,
    Duration,
    Integer,
    Name,
    Percentage,
    Size,
    Text,
    one_of,
    typed,
)
from headworks.config.schema.outbound import OutboundConnections
from headworks.config.schema.reports import ReportSettings, Timetable
from headworks.config.schema.section import Section, one_or_many
from headworks.config.schema.sql_endpoint import SqlEndpoint
from headworks.config.schema.stages import Stage
from headworks.config.schema.streams import AnyStreams, Streams
from headworks.config.schema.topics import Topic
from headworks.config.schema.triggers import Blackouts, Calendars
from headworks.config.schema.units import Class, EnvFiles, Service, Task
from headworks.config.schema.upgrade import ReleaseSettings
from headworks.config.schema.volumes import Volume
from headworks.model.limits import POOL_SLOTS_MAX

MISPLACED_KEYS = {  # hints for valid keys in the wrong file
    "app": "to declare a separate app, move this key to a file listed in `include:`",
    **dict.fromkeys(
        ReleaseSettings.model_fields, "move this key to the `app.yaml` of an app deployed with `hw deploy`"
    ),
}

# Keys planned for future releases, by model.
LATER: dict[str, tuple[str, ...]] = {
    "Platform": ("nodes", "logs"),
    "Unit": ("schema",),
}


class Engines(Section):
    """Storage backends for topics, cluster state and values."""

    streams: AnyStreams = Field(
        default=Streams.defaults(),
        description="Where topics are stored: `embedded`, `embedded://HOST:PORT` to choose the broker's address, "
        "`kafka://HOST:PORT,…`, or a map for a Kafka cluster with TLS or SASL. Default: `embedded`.",
    )
    store: Text = Field(
        default="embedded",
        description="Location of the cluster store. `embedded` keeps it on the first node. With an external server, "
        "the cluster survives the loss of that node: "
        "`postgresql://USER:${secret:store}@HOST/DATABASE?sslmode=verify-full`, "
        "`etcd://HOST,HOST` or `zookeeper://HOST,HOST`. Applying a different address migrates the data.",
    )
    values: Text = Field(
        default="embedded",
        description="Where the latest values are stored: `embedded`, or additionally in Redis to share them with other "
        "platforms and programs, as in `rediss://:${secret:redis}@host:6379/0` or `service:cache`.",
    )


class MachineHealth(Section):
    """Thresholds at which `hw health` reports the machine as degraded. `off` is shorthand for `{enabled: false}`."""

    enabled: Boolean = Field(default=True, description="`false` disables machine monitoring.")
    disk: Percentage | None = Field(
        default=None,
        description="Usage above which a file system is degraded. It has failed once less than a third of the space "
        "above this threshold is free. Default: `90%`, provided that less than 20 GB is free.",
    )
    memory: Percentage = Field(default=0.9, description="Like `disk`, for memory usage.")
    cpu: Percentage = Field(
        default=0.95, description="CPU usage above which the machine is degraded, if sustained for `patience`."
    )
    patience: Duration = Field(
        default=900.0,
        description="How long high CPU usage, slow disks or high load must last before they are reported.",
    )
    folders: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="Additional directories whose file systems are monitored. The file systems of the home, the units "
        "and their file triggers are always monitored.",
    )


def as_machine_health(value: Any) -> Any:
    """`health: off` is short for `health: {enabled: false}`."""
    if isinstance(value, TypedText) and str(value) in ("on", "off", "true", "false"):
        return {"enabled": typed_text(str(value), str(value) in ("on", "true"))}
    return value


class ConfigFile(Section):
    """Keys that are valid in both platform and app files."""

    version: Annotated[Literal[2], typed] = Field(default=2, description="Has no effect, and can be omitted.")
    include: Annotated[list[Text], one_or_many] = Field(
        default=[],
        description="Files to include, as paths or glob patterns such as `units/*.yaml`. The including file takes "
        "precedence.",
    )
    zone: Constant = Field(default="UTC", description="Default time zone for units.")
    vars: dict[str, Text] = Field(default={}, description="Variables, used as `${name}` in any value.")
    env: dict[str, Text] = Field(
        default={}, description="Environment variables for all units. A class or unit can override them."
    )
    env_file: EnvFiles = Field(
        default=[],
        description="Env files for all units, such as `.env`, read at the start of each run. The `env_file` of a class "
        "or unit replaces this list.",
    )
    secrets: dict[str, Annotated[Literal["generate"], one_of]] = Field(
        default={},
        description="`NAME: generate` creates a missing secret from 48 random hexadecimal digits when the file is "
        "applied or deployed.",
    )
    calendars: Calendars = Field(
        default={}, description="Named sets of days, for use in a trigger's `days` and `except`."
    )
    blackouts: Blackouts = Field(
        default={}, description="Named periods during which the triggers that reference them do not fire."
    )
    classes: dict[str, Class] = Field(default={}, description="Named groups of settings that units can inherit.")
    services: dict[str, Service] = Field(default={}, description="Long-running units.")
    tasks: dict[str, Task] = Field(default={}, description="Units that run to completion.")
    stages: dict[str, Stage] = Field(
        default={},
        description="Services that move records from a source to one or more targets, optionally transforming them.",
    )
    topics: dict[str, Topic] = Field(default={}, description="Topics that the platform creates and manages.")
    volumes: dict[str, Volume] = Field(default={}, description="Named storage, used as `${volume:NAME}`.")
    alerts: AppAlerts = Field(default=AppAlerts.defaults(), description="Alert rules on data.")


class Application(ConfigFile, ReleaseSettings):
    """An app file declares a separate app, whose units are named `app/unit`. It is either listed in `include:` or
    deployed with `hw deploy`. The keys `release`, `build`, `build_env`, `test`, `shared` and `keep` have no effect in
    an included file.
    """

    app: Name = Field(default="", description="Name of the app.")


class Platform(ConfigFile):
    """The top-level keys of `platform.yaml`."""

    platform: Name | None = Field(
        default=None, description="Name of the platform. Required. The default home is `~/.headworks/NAME`."
    )
    engines: Engines = Field(
        default=Engines.defaults(), description="Storage backends for topics, cluster state and values."
    )
    console: AnyConsole = Field(
        default=None,
        description="Start the web console with the platform: `true`, `HOST:PORT`, or a map. Default: started on "
        "demand by `hw console`.",
    )
    sql: SqlEndpoint | None = Field(
        default=None, description="A read-only SQL endpoint for Grafana and other PostgreSQL clients. Default: off."
    )
    dashboards: dict[str, Dashboard] = Field(
        default={}, description="Up to 50 pages of values and trends in the web console."
    )
    shifts: Timetable = Field(
        default={}, description='The hours of up to 12 shifts, for reports: `{day: "06:00", night: "18:00"}`.'
    )
    reports: dict[str, ReportSettings] = Field(
        default={}, description="Up to 100 tables of totals per shift, day or month."
    )
    shared_topics: Annotated[list[Text], one_or_many] = Field(
        default=[],
        description="Topics of the embedded broker that other local users may access. `*` matches all topics except "
        "built-in ones such as `logs` and `events`, which must be listed by name. Default: none.",
    )
    broker: Broker | None = Field(
        default=None,
        description="Password authentication and remote access for the embedded broker.",
    )
    health: Annotated[
        MachineHealth, BeforeValidator(as_machine_health, json_schema_input_type=Literal["off"] | MachineHealth)
    ] = Field(default=MachineHealth.defaults(), description="Thresholds for machine health.")
    pools: dict[str, Annotated[Integer, Field(ge=1, le=POOL_SLOTS_MAX)]] = Field(
        default={},
        description="Concurrency limits shared by tasks. With `{database: 2}`, tasks with `pool: database` have at "
        "most two concurrent runs in total on this node.",
    )
    alerts: Alerts = Field(
        default=Alerts.defaults(), description="Alert destinations, delays and rules. An app file has only `rules`."
    )
    backup: Backup | None = Field(default=None, description="Off-site backups. Default: none.")
    outbound: OutboundConnections = Field(
        default=OutboundConnections.defaults(),
        description="The HTTP proxy and additional certificate authorities for this node's outbound connections.",
    )
    apps_directory: Constant | None = Field(
        default=None,
        description="Directory for the releases and data of deployed apps, such as `/srv/apps`. Default: `modules` in "
        "the platform's home.",
    )
    commit_interval: Duration | None = Field(
        default=None,
        description="Time between the commits of stages that read devices or poll a URL, except webhooks, unless "
        "their target has `every`. Use `10s` on flash storage. Above `1s`, their records are also stored compressed. "
        "Does not apply to deployed apps. Default: `1s`.",
    )
    disk_limit: Size | None = Field(
        default=None,
        description="Maximum disk space for the platform and its apps. Old releases, logs and history are removed as "
        "usage approaches the limit. Default: unlimited.",
    )
