"""The desired state: the configuration after classes, layers and validation.

`config/` builds these specs, and `core/` compares them with the actual state. String fields of a unit (`command`,
`env`, `directory`, paths and addresses of probes) may still contain `${…}`, which `config/reading/variables.py` expands
when a run starts. Durations are in seconds, sizes in bytes. A unit's full name is `app/unit`; an instance is
`app/unit.2`, or `app/unit` without `instances:`.

`restarts.py` explains the marks on fields.
"""

from functools import lru_cache
from typing import Annotated, Literal

import msgspec

from headworks.foundation.addresses import is_loopback
from headworks.model.cluster.edge_access import UnitAccess
from headworks.model.cluster.placement import Here, Needs, NodeChoice
from headworks.model.history.dashboards import DashboardSpec
from headworks.model.history.reports import ReportSpec, ShiftSpec
from headworks.model.recipes.provisions import Binding, Provision
from headworks.model.restarts import RESTARTS
from headworks.model.scheduling.triggers import Condition, Cron, Trigger
from headworks.model.stage.specs import StageSpec
from headworks.model.supervision.containers import Container
from headworks.model.supervision.proxy import ServiceProxy
from headworks.model.supervision.resource_limits import ResourceLimits
from headworks.model.supervision.volumes import VolumeSpec
from headworks.names import split_instance

Kind = Literal["service", "task"]
ReadyKind = Literal["spawned", "alive", "notify", "fd", "log", "http", "tcp", "exec"]
Follow = Literal["restart", "stop", "end"]  # each includes the preceding ones
RestartPolicy = Literal["never", "on-success", "on-failure", "on-abnormal", "on-abort", "on-watchdog", "always"]


class Restart(msgspec.Struct, frozen=True):
    """The restart policy (`core/supervision/restart.py`). `on_limit` applies beyond `burst` failures per interval."""

    policy: RestartPolicy = "always"
    backoff_s: float = 0.1
    backoff_max_s: float = 60.0
    factor: float = 2.0
    jitter: float = 0.25
    burst: int = 10
    interval_s: float = 300.0
    on_limit: Literal["slow", "fail"] = "slow"
    reset_after_s: float | None = None  # uptime that resets the count; None: max(10 × backoff, backoff_max)
    prevent: tuple[int, ...] = ()  # exit codes that never restart
    force: tuple[int, ...] = ()  # exit codes that always restart


TASK_RESTART = Restart("never", backoff_s=60.0, backoff_max_s=600.0)  # the default of a task


class Stop(msgspec.Struct, frozen=True):
    """How a run is stopped: the signal, the grace period, then SIGKILL for the whole process tree.

    `to` selects the recipients of the signal. A `command` runs first, and the signal follows if the program does not
    exit within the grace period.
    """

    signal: str = "TERM"
    grace_s: float = 10.0
    to: Literal["all", "main"] = "all"
    command: tuple[str, ...] = ()


class Probe(msgspec.Struct, frozen=True):
    """A check of a running unit.

    `target` is a URL (http), `host:port` or a port (tcp), or an argument vector (exec). Smoke tests also allow a
    regular expression for a line of output (log), a query (sql) and `NAME#ATTRIBUTE` (jmx).
    """

    kind: Literal["http", "tcp", "exec", "log", "sql", "jmx"]
    target: str | tuple[str, ...]
    every_s: float = 10.0
    timeout_s: float = 1.0
    failures: int = 3  # consecutive failures that make the unit unhealthy
    status: int | None = None  # http: this code only; None: any 2xx or 3xx; see also `NO_SERVER_ERROR`
    address: str = ""  # sql, jmx: the server
    # sql, jmx: the expected result; empty: anything but 0, false or no result
    expect: str = ""
    headers: dict[str, str] = {}  # http: request headers


class Ready(msgspec.Struct, frozen=True):
    """The readiness check. A run that is not ready after `within_s` fails with the cause `timeout`."""

    kind: ReadyKind = "alive"
    alive_s: float = 1.0  # for `alive`
    fd: int | None = None  # for `fd`: the child writes a newline there
    pattern: str | None = None  # for `log`: a regular expression on a line of stdout or stderr
    probe: Probe | None = None  # for http, tcp, exec
    within_s: float = 60.0


class Watch(msgspec.Struct, frozen=True):
    """Files whose changes reload or restart a service, once they have been stable for `settle_s`.

    Each entry of `files` is a directory, ending with `/`, and a pattern.
    """

    files: tuple[tuple[str, str], ...]
    settle_s: float = 1.0
    action: Literal["reload", "restart"] = "reload"


class FinishBy(msgspec.Struct, frozen=True):
    """The deadlines of a task. With `stop`, a run that misses one is stopped."""

    at: Cron
    stop: bool = False


class Logs(msgspec.Struct, frozen=True):
    """Retention limits for a unit's output."""

    keep_bytes: int = 64 * 1024 * 1024
    keep_s: float = 30 * 86400.0
    backlog_bytes: int = 256 * 1024 * 1024


class EnvFile(msgspec.Struct, frozen=True):
    """A file of environment variables, read when a run starts."""

    path: str  # absolute, or with ${…}
    required: bool = True


class Upgrade(msgspec.Struct, frozen=True):
    """How a unit's instances move to a new release. Only deployed apps have releases (`releases/releases.py`)."""

    sequence: int = 0  # units with equal numbers are upgraded together, lower numbers first
    smoke: tuple[Probe, ...] = ()  # tests of each new run, which decide whether the upgrade continues
    healthy_for_s: float = 5.0  # how long a new run must be healthy before the next instance is replaced
    deadline_s: float = 300.0  # the release is rolled back if its units are not healthy by then
    surge: int = 0  # instances of the new release that are added during the upgrade of the unit
    files: tuple[str, ...] = ()  # files of the release that the unit uses; none: all
    on_failure: Literal["rollback", "pause"] = "rollback"
    restart: bool = True  # False: the new release takes effect at its next start
    # `sequence: 0` is explicit; otherwise 0 means the default order (`core/releases/upgrade_waves.py`)
    first: bool = False
    # whether a release fails if the stage's source loses its readings; None: it does
    require_readings: bool | None = None


class Publish(msgspec.Struct, frozen=True):
    """A port of a service that other machines can reach, wherever the service runs."""

    port: int  # nodes reach it at 127.0.0.1 with this number
    name: str = ""  # browsers reach it at https://NAME; empty: not served to browsers
    rate_limit: int = 1000  # browser requests per second and client address; 0: unlimited
    # Only in the announcements of nodes (`system/cluster/ports/published_ports.py`):
    # `port` then stands for the router of this service
    proxy: ServiceProxy | msgspec.UnsetType = msgspec.UNSET
    # of the node's ACME account
    thumbprint: str | msgspec.UnsetType = msgspec.UNSET
    # a port of a quorum member
    member: bool | msgspec.UnsetType = msgspec.UNSET


class SnapshotSpec(msgspec.Struct, frozen=True):
    """How a running server takes part in a point-in-time backup (`operations/backup/servers.py`)."""

    command: tuple[str, ...] = ()  # coordinates a base copy and a log; empty: the server is paused
    flush: tuple[str, ...] = ()  # runs just before the pause
    exclude: tuple[str, ...] = ()  # files that the server recreates


class DataSpec(msgspec.Struct, frozen=True):
    """The persistent data of a unit (`host/data_directories.py`)."""

    directory: str = ""  # a subdirectory of `${data_dir}`; empty: all of it
    dump: tuple[str, ...] = ()  # writes to stdout
    load: tuple[str, ...] = ()  # reads from stdin
    timeout_s: float = 3600.0
    exclude: tuple[str, ...] = ()
    backup: bool = True
    load_at_start: bool = False  # instead of `load`, the service reads $HEADWORKS_DUMP
    snapshot: SnapshotSpec | None = None
    # `app/volume`: the data is in this named volume instead of `${data_dir}`
    volume: str = ""


class UnitSpec(msgspec.Struct, frozen=True):
    """A service (meant to keep running) or a task (meant to finish)."""

    app: str
    name: str
    kind: Kind
    command: Annotated[tuple[str, ...], RESTARTS]
    directory: Annotated[str, RESTARTS]  # absolute, or with ${…}
    env: Annotated[dict[str, str], RESTARTS] = {}
    # the unit's own scope for late expansion: platform, class and unit vars merged
    vars: Annotated[dict[str, str], RESTARTS] = {}
    instances: int | None = None  # None: a single, unnumbered instance
    depends_on: dict[str, Condition] = {}  # full unit names
    # the dependencies with which a service restarts, stops or ends
    follows: dict[str, Follow] = {}
    triggers: tuple[Trigger, ...] = ()
    ready: Ready = Ready()
    health: Probe | None = None
    restart: Restart = Restart()
    stop: Stop = Stop()
    user: Annotated[str | None, RESTARTS] = None
    group: Annotated[str | None, RESTARTS] = None
    umask: Annotated[int | None, RESTARTS] = None
    # rlimit name (nofile, core, …): soft, hard; -1 is unlimited
    limits: Annotated[dict[str, tuple[int, int]], RESTARTS] = {}
    nice: Annotated[int | None, RESTARTS] = None
    cpus: Annotated[tuple[int, ...], RESTARTS] = ()
    stdin: Annotated[Literal["null", "fifo"], RESTARTS] = "null"
    stderr: Annotated[Literal["own", "merge"], RESTARTS] = "own"
    success_exit: tuple[int, ...] = ()
    timeout_s: float | None = None  # a task's run is stopped after this long, and fails
    finish_by: FinishBy | None = None
    retries: int = 0  # how often a task's failed run is retried
    rerun_safe: bool = False
    # name: address; boot holds the sockets and passes them as LISTEN_FDS
    listen: Annotated[dict[str, str], RESTARTS] = {}
    watchdog_s: Annotated[float | None, RESTARTS] = None
    watch: Watch | None = None
    reload_signal: str | None = None  # `hw reload` sends it; None: reload means restart
    labels: dict[str, str] = {}
    logs: Logs = Logs()
    version: Annotated[str, RESTARTS] = "0"
    origin: str = ""  # file:line of the unit's declaration
    concurrency: int | None = None  # a task's concurrent runs: this many instances, of which a firing takes a free one
    zone: Annotated[str, RESTARTS] = "UTC"  # IANA name; determines TZ, `${run_date}` and `${run_time}`
    # the platform's `engines: {streams: …}`; determines HEADWORKS_BOOTSTRAP
    streams: Annotated[str, RESTARTS] = "embedded"
    # the target of the platform's directory if that is a symbolic link such as `current`
    release: Annotated[str, RESTARTS] = ""
    description: str = ""  # one line, for display
    # `env` overrides them, and later files override earlier ones
    env_file: Annotated[tuple[EnvFile, ...], RESTARTS] = ()
    # on a task, makes it a release task
    upgrade: Upgrade | None = None
    # for a service that `stages:` declares
    stage: Annotated[StageSpec | None, RESTARTS] = None
    # digest of the release files that the unit uses; `version` is the release. Empty if not deployed
    content: Annotated[str, RESTARTS] = ""
    # where it may run; None: only where it was applied
    node: NodeChoice | None = None
    needs: Needs | None = None
    # a singleton: at most one run in the cluster
    exclusive: bool = False
    lease_s: float = 0.0  # the lease of a singleton
    publish: Publish | None = None  # for a service
    proxy: Annotated[ServiceProxy | None, RESTARTS] = None
    # it can move between nodes, and only the lease holder may start it
    leased: Annotated[bool, RESTARTS] = False
    # by units on other nodes: `DEPENDS`, and the conditions of their `after` triggers
    awaited: tuple[str, ...] = ()
    # the instance numbers on this node; without `instances`, any number selects the unit
    here: Here = None
    # each run of a task needs a slot of this pool
    pool: str = ""
    # a task's triggers start no process, and each start counts as a successful run
    skip: bool = False
    # its standard streams are a pseudoterminal
    tty: Annotated[bool, RESTARTS] = False
    # for display only; `stage` then has no query, program or plugin
    bypass: bool = False
    data: DataSpec | None = None
    # the task's `OnStart` trigger also fires when its run digest changes
    on_apply: bool = False
    # on the main unit of a recipe
    provides: Provision | None = None
    bindings: tuple[Binding, ...] = ()
    # the front of PATH; entries may start with `${home}`
    program_dirs: Annotated[tuple[str, ...], RESTARTS] = ()
    # the replicated service that defines it, instead of a file or release
    replica_of: str = ""
    # False: `streams` keeps its default, and runs get no broker address
    uses_topics: Annotated[bool, RESTARTS] = True
    # published in addition to `publish`
    more_ports: tuple[int, ...] = ()
    # published even while the service is not ready
    peer_ports: tuple[int, ...] = ()
    # referenced by its settings; a new size needs no restart
    volumes: tuple[VolumeSpec, ...] = ()
    # with it, `command` starts with `containers.ENTRYPOINT`
    container: Annotated[Container | None, RESTARTS] = None
    # the cgroup part of `limits:`
    resources: Annotated[ResourceLimits | None, RESTARTS] = None
    access: UnitAccess | None = None
    # how long the records of a stage may wait before that is a condition; 0: the defaults
    max_delay_s: float = 0.0
    # a regular expression; a matching line of output is an incident
    incident_log: str = ""
    # a stage that must not share a worker
    own_process: Annotated[bool, RESTARTS] = False
    # it lacked a secret when this edge node prepared its release, so the upgrade does not wait for it
    awaits_secret: bool = False
    # `logs.file`: receives a copy of each run's output; absolute, or with ${…}
    log_file: Annotated[str, RESTARTS] = ""

    @property
    def capabilities(self) -> frozenset[str]:
        """The capabilities that its node must have. The probes are in `system/cluster/apps/capabilities.py`."""
        limits = self.resources or ResourceLimits()
        settings = {
            "images": self.container,
            "limits.cpus": limits.cpus,
            "limits.memory": limits.memory_bytes,
            "limits.pids": limits.pids,
            "volumes": self.volumes,
        }
        return frozenset(name for name, value in settings.items() if value)

    @property
    def needs_cgroup(self) -> bool:
        """Whether each run gets its own cgroup."""
        return self.resources is not None or self.container is not None

    @property
    def full_name(self) -> str:
        """`app/unit`, unique on the platform."""
        return f"{self.app}/{self.name}"

    @property
    def standby_name(self) -> str:
        """The extra instance that a proxied service has during updates and restarts; empty if it has none."""
        return "" if self.proxy is None or self.proxy.hold_s else f"{self.full_name}.{(self.instances or 1) + 1}"

    def instance_names(self) -> tuple[str, ...]:
        """Names of the instances on this node: `app/unit`, or those of `app/unit.1` … `app/unit.N` that run here."""
        name, count = self.full_name, self.instances if self.concurrency is None else self.concurrency
        if count is None:
            return (name,) if self.here is None or self.here else ()
        if self.here is None:
            return _numbered(name, count)
        return tuple(f"{name}.{number}" for number in sorted({index for index in self.here if 1 <= index <= count}))

    def has_instance(self, name: str) -> bool:
        """Whether `instance_names` contains a name, without building the tuple."""
        count = self.instances if self.concurrency is None else self.concurrency
        number = split_instance(name)[1]
        if count is None or not number:
            return count is None and name == self.full_name and (self.here is None or bool(self.here))
        if name != f"{self.full_name}.{number}" or number[0] == "0" or not 1 <= int(number) <= count:
            return False
        return self.here is None or int(number) in self.here


DEPENDS = "depends_on"  # in `UnitSpec.awaited`


class TopicSchema(msgspec.Struct, frozen=True):
    """The schema of a topic's records. `text` is a minified JSON Schema."""

    text: str
    version: str = "1.0"  # major.minor; the `hw-version` of records written with it
    compatibility: Literal["backward", "forward", "full", "none"] = "backward"
    violation: Literal["refuse", "dead-letter"] = "refuse"
    # by older version: SQL that converts its records to the next version
    convert: dict[str, str] = {}
    edition: int = 2  # constant; without it, running programs of 0.6.0 would truncate `/` in converters


DEFAULT_RETENTION_S = 7 * 86400.0


class TopicSpec(msgspec.Struct, frozen=True):
    """A topic that the platform manages. None means unlimited."""

    name: str
    partitions: int = 1
    retention_s: float | None = DEFAULT_RETENTION_S
    retention_bytes: int | None = None
    durability: Literal["group", "each", "none"] = "group"
    compact: bool = False
    schema: TopicSchema | None = None
    accepts: tuple[int, ...] = ()  # major versions that consumers accept; empty: all
    attempts: int = 5  # before a consumer dead-letters a record
    backoff_s: float = 1.0  # before the second attempt; doubled for each further one
    origin: str = ""  # file:line of its declaration
    # in a cluster; None: 3, or the number of nodes if lower
    replicas: int | None = None
    # further settings, by their Kafka names
    settings: dict[str, str] = {}
    # `retention` is explicit, although it equals the default
    fixed_retention: bool = False
    # the fields of its records that are labels of their devices
    device_labels: tuple[str, ...] = ()
    # a key identifies a device only together with the origin of the record
    per_node: bool = False
    # `per_node: false` is explicit, so a key is one device whichever node sends it
    common_keys: bool = False

    @property
    def has_default_retention(self) -> bool:
        """Whether the embedded broker may delete consumed records early when the disk is low."""
        is_default = (self.retention_s, self.retention_bytes) == (DEFAULT_RETENTION_S, None)
        return is_default and not (self.fixed_retention or self.compact)


class ProxySpec(msgspec.Struct, frozen=True):
    """A reverse proxy that authenticates console users and passes their names in a header."""

    addresses: tuple[str, ...]  # the headers are trusted only from these addresses
    user_header: str = "X-Forwarded-User"
    groups_header: str = "X-Forwarded-Groups"
    operators: tuple[str, ...] = ()  # users and groups that may make changes; all others are read-only
    allow_users: tuple[str, ...] = ()  # the users that a proxy on this machine may run as


class ConsoleSpec(msgspec.Struct, frozen=True):
    """The settings of the web console.

    `listen` is HOST:PORT, or empty for a loopback port that is chosen once. `url` is the public address, if different.
    `frames` lists the origins that may embed the status page. `zone` is the time zone for all users, by default the
    machine's.
    """

    listen: str = ""
    url: str = ""
    proxy: ProxySpec | None = None
    frames: tuple[str, ...] = ()
    zone: str = ""

    @property
    def link_url(self) -> str:
        """The address for links in messages; empty if none is known that other machines can reach."""
        host = self.listen.rpartition(":")[0].strip("[]")
        if self.url or self.proxy or host in ("", "0.0.0.0", "::") or is_loopback(host):
            return self.url.rstrip("/")
        return f"http://{self.listen}"


class BrokerUserSpec(msgspec.Struct, frozen=True):
    """A client of the embedded broker. `password` refers to a secret; the others are patterns."""

    password: str
    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()  # consumer groups and transactional IDs
    write_rate: int | None = None  # bytes per second
    read_rate: int | None = None


class BrokerSpec(msgspec.Struct, frozen=True):
    """Password authentication for the embedded broker.

    `listen` is the HOST:PORT of an optional TLS listener for remote clients. `address` is the advertised HOST:PORT, by
    default the one that the client connected to. With `local_login`, other users of this machine need a password too.
    """

    users: dict[str, BrokerUserSpec]
    listen: str = ""
    address: str = ""
    certificate: str = ""
    key: str = ""
    local_login: bool = False


class SqlSpec(msgspec.Struct, frozen=True):
    """The read-only SQL endpoint. `listen` is HOST:PORT. With the paths of a certificate and key, it requires TLS."""

    listen: str
    certificate: str = ""
    key: str = ""


class HealthSettings(msgspec.Struct, frozen=True):
    """The thresholds at which the machine is degraded (`core/health/`). Ratios range from 0 to 1."""

    enabled: bool = True
    disk: float | None = None  # the used fraction of a file system; None: 0.9, unless plenty of space is left
    memory: float = 0.9
    cpu: float = 0.95
    patience_s: float = 900.0  # shorter problems are transient
    folders: tuple[str, ...] = ()  # whose file systems are monitored, besides those of the home and the units


class AlertRoute(msgspec.Struct, frozen=True):
    """Selects the alerts for some of the destinations. An empty filter selects all."""

    to: tuple[str, ...]
    severity: tuple[str, ...] = ()
    rules: tuple[str, ...] = ()  # glob patterns
    escalate_after_s: float = 0.0  # how long an alert must have been unacknowledged
    labels: tuple[str, ...] = ()  # selectors of devices


class AlertSettings(msgspec.Struct, frozen=True):
    """When a problem raises an alert, and how often reminders are sent (`core/alarms/alerts.py`)."""

    after_s: float = 30.0
    remind_s: float = 7200.0  # 0: never
    failed_after_s: float = 0.0  # replaces `after_s` for a unit that is not retried
    # URLs, which may hold `${secret:…}`
    to: tuple[str, ...] = ()
    heartbeat: str = ""
    heartbeat_every_s: float = 60.0
    # their URLs are also in `to`
    routes: tuple[AlertRoute, ...] = ()

    @property
    def unfiltered(self) -> list[str]:
        """The URLs that receive every alert."""
        return [url for url in self.to if not any(url in route.to for route in self.routes)]


class OutboundSettings(msgspec.Struct, frozen=True):
    """How this node reaches other machines (`config/outbound.py`)."""

    proxy: str = ""  # a URL, which may hold `${secret:…}`
    no_proxy: tuple[str, ...] = ()
    ca: str = ""  # certificates in PEM format


class PlatformSpec(msgspec.Struct, frozen=True):
    """An applied configuration. If `digest`, the hash of its content, is unchanged, there is nothing to apply."""

    name: str
    units: dict[str, UnitSpec]  # by full name
    engines: dict[str, str] = {}
    vars: dict[str, str] = {}
    root: str = ""  # the directory of platform.yaml
    digest: str = ""
    topics: dict[str, TopicSpec] = {}
    # topics that other users may use
    shared_topics: tuple[str, ...] = ("*",)
    # None: only `hw console` starts it
    console: ConsoleSpec | None = None
    health: HealthSettings = HealthSettings()
    alerts: AlertSettings = AlertSettings()
    # for the home and the apps directory together
    disk_limit_bytes: int | None = None
    # where deployed apps are; empty: in the home
    apps_directory: str = ""
    broker: BrokerSpec | None = None
    # name: slots, the maximum number of concurrent runs of its tasks
    pools: dict[str, int] = {}
    # also of times without an offset in CSV files and charts
    zone: str = "UTC"
    outbound: OutboundSettings = OutboundSettings()
    dashboards: tuple[DashboardSpec, ...] = ()
    shifts: tuple[ShiftSpec, ...] = ()
    reports: tuple[ReportSpec, ...] = ()
    sql: SqlSpec | None = None

    def service_of(self, unit: UnitSpec) -> UnitSpec | None:
        """The main unit of the recipe that defines this unit. Companions are named `SERVICE-SUFFIX`."""
        name = unit.full_name
        while name:
            main = unit if name == unit.full_name else self.units.get(name)
            if main is not None and main.provides is not None and unit.full_name in main.provides.units:
                return main
            name = name.rpartition("-")[0]
        return None


@lru_cache(maxsize=32)
def _numbered(unit: str, count: int) -> tuple[str, ...]:
    """Cached, because a decision about one of a thousand instances needs the names of all."""
    return tuple(f"{unit}.{number}" for number in range(1, count + 1))
