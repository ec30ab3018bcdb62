"""The schema of units: the keys of `services:`, `tasks:` and `classes:`.

Read next: `platform.py` for the top-level keys; `triggers.py` for triggers and calendars; `config/building/build.py`,
which builds specs from the models.
"""

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field

from headworks.config.reading.yaml_nodes import TypedText
from headworks.config.schema.bindings import Bindings
from headworks.config.schema.containers import Mounts
from headworks.config.schema.data import Data, as_data
from headworks.config.schema.field_types import (
    Boolean,
    Command,
    Commands,
    Constant,
    Cpus,
    Duration,
    Integer,
    Intensity,
    Name,
    Number,
    Signal,
    Size,
    Text,
    Umask,
    one_of,
)
from headworks.config.schema.limits import UnitLimits
from headworks.config.schema.placement import Access, Needs, Nodes
from headworks.config.schema.proxy import HttpProxy
from headworks.config.schema.section import Section, names_as_conditions, one_or_many, scalar_as, scalar_as_flag
from headworks.config.schema.triggers import Condition, Hours, Texts, Trigger, as_triggers
from headworks.config.schema.upgrade import Upgrade
from headworks.model.scheduling.triggers import Condition as AnyCondition
from headworks.model.specs import Follow, RestartPolicy

OneTrigger = Literal["on-start", "on-apply", "manual"] | Trigger


class Restart(Section):
    """The restart policy and backoff that apply when a run exits."""

    policy: Annotated[RestartPolicy | None, one_of] = Field(
        default=None,
        description="When a service is restarted after it exits. Default: `always`. Tasks use `retries` instead.",
    )
    backoff: Duration | None = Field(
        default=None,
        description="Delay before the second consecutive start of a service or the first retry of a task. It grows by "
        "`factor` with each further failure. Default: `100ms` for services, `1m` for tasks.",
    )
    backoff_max: Duration | None = Field(
        default=None, description="Maximum delay between starts. Default: `1m` for services, `10m` for tasks."
    )
    factor: Number = Field(default=2.0, ge=1, le=100, description="Multiplier applied to the delay after each failure.")
    jitter: Number = Field(
        default=0.25,
        ge=0,
        le=1,
        description="Random fraction added to each delay, so that units do not all restart at once.",
    )
    intensity: Intensity = Field(
        default=(10, 300.0), description="Restart limit, as a number of failures within a period, such as `10 in 5m`."
    )
    on_limit: Annotated[Literal["slow", "fail"], one_of] = Field(
        default="slow",
        description="Action at the restart limit: `slow` restarts once per `backoff_max`; `fail` stops restarting.",
    )
    reset_after: Duration | None = Field(
        default=None,
        description="Reset the failure count once a run has been ready for this long. Default: 10 × `backoff`, but at "
        "least `backoff_max`.",
    )
    prevent: list[Integer] = Field(default=[], description="Exit statuses after which the unit is never restarted.")
    force: list[Integer] = Field(default=[], description="Exit statuses after which the unit is always restarted.")


class Stop(Section):
    """Controls how a run is stopped."""

    signal: Signal = Field(default="TERM", description="Signal that requests a graceful shutdown.")
    command: Command | None = Field(
        default=None,
        description="Command that requests a graceful shutdown, such as `[nginx, -s, quit]`. It runs with the unit's "
        "user, working directory and environment, plus the PID in `MAINPID`. If it fails, or the process is "
        "still running after `grace`, `signal` is sent.",
    )
    grace: Duration = Field(default=10.0, description="Grace period, after which the whole process tree is killed.")
    to: Annotated[Literal["all", "main"], one_of] = Field(
        default="all",
        description="Which processes receive the signal first: `all` processes of the run, or only the `main` process, "
        "so that it can drain its workers. After the main process exits, the rest receive the signal and a "
        "new grace period.",
    )


class Ready(Section):
    """The readiness check. Set one of `spawned`, `alive`, `notify`, `fd`, `log`, `http`, `tcp` and `exec`."""

    spawned: Boolean | None = Field(default=None, description="Ready as soon as the process exists.")
    alive: Duration | None = Field(
        default=None,
        description="Ready after running for this long. The default check is `alive: 1s`, or `notify` for stages.",
    )
    notify: Duration | None = Field(
        default=None,
        description="Ready when the process sends `READY=1` to `NOTIFY_SOCKET`, which it must do within this time.",
    )
    fd: Integer | None = Field(
        default=None, ge=3, le=255, description="Ready when the process writes a line to this file descriptor."
    )
    log: Text | None = Field(default=None, description="Ready when a line of output matches this regular expression.")
    http: Text | None = Field(default=None, description="Ready when this URL returns a 2xx or 3xx status.")
    tcp: Text | None = Field(default=None, description="Ready when this port (or `host:port`) accepts connections.")
    exec: Command | None = Field(default=None, description="Ready when this command exits with status 0.")
    within: Duration | None = Field(
        default=None, description="Startup timeout. A run fails if it is not ready within this time. Default: `60s`."
    )
    every: Duration | None = Field(
        default=None,
        description="Interval between attempts. Default: `100ms` for `http` and `tcp`, `500ms` for `exec`.",
    )
    timeout: Duration = Field(default=1.0, description="Timeout for each attempt.")
    status: Integer | None = Field(
        default=None, ge=100, le=599, description="For `http`: accept only this status code."
    )
    headers: dict[str, Text] = Field(default={}, description="For `http`: request headers, such as `Host`.")


class Health(Section):
    """A health check that repeats while the unit runs. Set exactly one of `http`, `tcp` and `exec`."""

    http: Text | None = Field(default=None, description="Healthy while this URL returns a 2xx or 3xx status.")
    tcp: Text | None = Field(default=None, description="Healthy while this port (or `host:port`) accepts connections.")
    exec: Command | None = Field(default=None, description="Healthy while this command exits with status 0.")
    every: Duration = Field(default=10.0, description="Interval between checks.")
    timeout: Duration = Field(default=1.0, description="Timeout for each check.")
    failures: Integer = Field(
        default=3, ge=1, le=1000, description="Number of consecutive failures after which the unit is unhealthy."
    )
    status: Integer | None = Field(
        default=None, ge=100, le=599, description="For `http`: accept only this status code."
    )
    headers: dict[str, Text] = Field(default={}, description="For `http`: request headers, such as `Host`.")


class Dependency(Section):
    """A dependency on another unit. A condition name is shorthand for `{condition: …}`."""

    condition: Condition = Field(
        default="ready", description="Condition that the dependency must meet before this unit starts."
    )
    follow: Annotated[Follow | None, one_of] = Field(
        default=None,
        description="For services: `restart` restarts this service after the dependency is restarted or updated. "
        "`stop` also stops it while the dependency is stopped. `end` also stops it when the dependency exits on its "
        "own.",
    )


def as_dependency(value: Any) -> Any:
    """`db: ready` is short for `db: {condition: ready}`."""
    if isinstance(value, TypedText) and str(value) in ("follow", "restart", "stop", "end"):
        follow = "restart" if value == "follow" else value
        raise ValueError(f"`{value}` is not a condition: write `{{condition: ready, follow: {follow}}}`")
    return {"condition": value} if isinstance(value, str | TypedText) else value


class Logs(Section):
    """Retention limits for a unit's output, and an optional copy in a file."""

    keep: Size = Field(default=64 * 1024**2, description="Maximum size of retained output.")
    keep_for: Duration = Field(default=30 * 86400.0, description="Maximum age of retained output.")
    backlog: Size = Field(
        default=256 * 1024**2,
        description="Maximum size of output waiting to be processed. Beyond it, the oldest output is dropped and the "
        "loss is counted.",
    )
    file: Text | None = Field(
        default=None,
        description="File to which each run also appends its output, such as `logs/ems-${run_date}.log`. It is not "
        "redacted, rotated or deleted.",
    )


class EnvFile(Section):
    """A file of `NAME=value` lines, as used by Docker Compose and Foreman."""

    path: Text = Field(description="Path of the file, relative to the configuration file.")
    required: Boolean = Field(default=True, description="If `false`, the unit starts even when the file is missing.")


def _as_env_files(value: Any) -> Any:
    """`env_file: .env` is short for `env_file: [{path: .env}]`."""
    files = value if isinstance(value, list) else [value]
    return [{"path": item} if isinstance(item, TypedText) else item for item in files]


EnvFiles = Annotated[
    list[EnvFile], BeforeValidator(_as_env_files, json_schema_input_type=str | EnvFile | list[str | EnvFile])
]


class Watch(Section):
    """Reloads a service when files change. A path or a list of paths is shorthand for `{files: […]}`."""

    files: Annotated[list[Constant], one_or_many] = Field(
        description="Glob patterns relative to this file, such as `config/*.toml`. `**` matches any number of "
        "directories, and a directory matches all files below it.",
    )
    settle: Duration = Field(
        default=1.0,
        description="How long the files must remain unchanged, so that a burst of changes causes a single reload.",
    )
    action: Annotated[Literal["reload", "restart"], one_of] = Field(
        default="reload",
        description="`reload` acts like `hw reload`, which restarts a service that has no `reload` signal. `restart` "
        "always restarts the service.",
    )


def as_watch(value: Any) -> Any:
    """`watch: [a.toml]` is short for `watch: {files: [a.toml]}`."""
    return {"files": value} if isinstance(value, list | TypedText) else value


class FinishBy(Section):
    """The deadline of a task. A time of day is shorthand for `{time: …}`."""

    time: Constant = Field(description="The time of day, such as `06:00`.")
    days: Texts | None = Field(
        default=None,
        description="Weekdays, dates, or names from `calendars:` on which the deadline applies. Default: whenever a "
        "run was scheduled before the deadline, or daily for a task without a schedule.",
    )
    zone: Constant | None = Field(default=None, description="Time zone of the deadline. Default: the unit's `zone`.")
    stop: Boolean = Field(default=False, description="Stop a run that misses the deadline. The run counts as failed.")


class Unit(Section):
    """Keys that apply to both services and tasks."""

    class_: Name | None = Field(default=None, alias="class", description="Class from which the unit inherits settings.")
    description: Constant = Field(
        default="", description="One-line description, shown by `hw ps`, `hw status NAME` and `hw why`."
    )
    command: Command | None = Field(
        default=None,
        description="The program and its arguments as a list, executed without a shell. Required, here or in the "
        "class. With `image`, it is optional and replaces the image's `CMD`.",
    )
    image: Constant | None = Field(
        default=None,
        description="Run the unit in a [container](../programs/containers.md) from this image, such as "
        "`registry.example.com/charts:3`. `user` and `directory` then apply inside the container.",
    )
    entrypoint: Command | None = Field(default=None, description="With `image`: replaces the image's `ENTRYPOINT`.")
    mounts: Mounts = Field(
        default={}, description='With `image`: up to 64 host paths by mount point, such as `{/data: "${data_dir}"}`.'
    )
    port: Constant | None = Field(
        default=None,
        description="With `image`: the port that the container listens on, in a private network. `proxy` and `publish` "
        'forward to it; without them, `"8080:80"` forwards 127.0.0.1:8080 to port 80.',
    )
    devices: list[Constant] = Field(
        default=[], description="With `image`: up to 64 host devices, as `/dev/ttyUSB0` or `HOST_PATH:CONTAINER_PATH`."
    )
    shm_size: Size | None = Field(default=None, description="With `image`: the size of /dev/shm. Default: 64 MB.")
    use: Constant | None = Field(
        default=None,
        description="A [recipe](../databases/services.md) that defines this unit: a name such as `postgresql`, "
        "or a directory such as `./recipes/search`. The unit's other keys override the recipe. Only in platform.yaml.",
    )
    nodes: list[Constant] = Field(
        default=[],
        description="With `use`: the nodes that each run a member of this "
        "[replicated service](../clusters/replicated-services.md).",
    )
    version: Constant | None = Field(
        default=None, description="With `use`: the server's major version. Default: the machine's, or the recipe's."
    )
    extensions: Annotated[list[Constant], one_or_many] = Field(
        default=[], description="With `use: postgresql`: extensions to create in each app's database: `[vector]`."
    )
    settings: dict[str, Constant] = Field(
        default={}, description="With `use: postgresql`: server parameters, such as `{timezone: Europe/Berlin}`."
    )
    locale: Constant | None = Field(
        default=None,
        description="With `use: postgresql`: the ICU locale by which new databases sort, such as `de-DE`. Default: by "
        "code point.",
    )
    bind: Bindings = Field(
        default={},
        description="Provisioned services that the unit uses. It waits for them and receives its own credentials, "
        "such as `DATABASE_URL`.",
    )
    directory: Text | None = Field(
        default=None, description="Working directory. Default: the directory of the file that declares the unit."
    )
    env: dict[str, Text] = Field(
        default={},
        description="Environment variables, in addition to PATH, PYTHONPATH, HOME, USER, LANG, TZ and HEADWORKS_*.",
    )
    env_file: EnvFiles = Field(
        default=[],
        description="Env files such as `.env`, read at the start of each run. Later files override earlier ones, and "
        "`env` overrides them all.",
    )
    vars: dict[str, Text] = Field(
        default={},
        description="Variables for `${name}` substitution. They override those of the class and the platform.",
    )
    zone: Constant | None = Field(
        default=None, description="Time zone for TZ, `${run_date}` and `cron`. Default: the platform's `zone`."
    )
    instances: Integer | None = Field(
        default=None, ge=1, le=10_000, description="Number of instances to run. Instances are numbered from 1."
    )
    depends_on: Annotated[
        dict[
            str,
            Annotated[Dependency, BeforeValidator(as_dependency, json_schema_input_type=AnyCondition | Dependency)],
        ],
        BeforeValidator(
            names_as_conditions("ready"),
            json_schema_input_type=str | list[str] | dict[str, AnyCondition | Dependency],
        ),
    ] = Field(
        default={}, description="Units that must meet a condition before this unit starts. They are stopped after it."
    )
    trigger: Annotated[
        list[Trigger] | None,
        BeforeValidator(as_triggers, json_schema_input_type=OneTrigger | list[OneTrigger]),
    ] = Field(
        default=None,
        description="The trigger or list of triggers that start the unit. Default: `on-start` for services, `manual` "
        "for tasks.",
    )
    ready: Annotated[Ready, BeforeValidator(scalar_as_flag, json_schema_input_type=Literal["spawned"] | Ready)] = Field(
        default=Ready.defaults(), description="Readiness check."
    )
    health: Health | None = Field(default=None, description="Periodic health check.")
    restart: Annotated[
        Restart,
        BeforeValidator(scalar_as("policy"), json_schema_input_type=Literal["never", "on-failure", "always"] | Restart),
    ] = Field(
        default=Restart.defaults(),
        description="Restart policy and backoff. A policy name is shorthand for `{policy: …}`.",
    )
    stop: Stop = Field(default=Stop.defaults(), description="Stop signal, stop command and grace period.")
    user: Constant | None = Field(default=None, description="User to run as. Requires the platform to run as root.")
    group: Constant | None = Field(default=None, description="Group to run as. Default: the primary group of `user`.")
    umask: Umask | None = Field(
        default=None,
        description="File mode creation mask, in octal. Default: `077` for a stage and for `logs.file`, otherwise the "
        "platform's.",
    )
    limits: UnitLimits = Field(
        default=UnitLimits.defaults(), description="Limits for memory, CPUs, processes, open files and more."
    )
    nice: Integer | None = Field(default=None, ge=-20, le=19, description="Scheduling priority: 19 is the lowest.")
    cpu_affinity: Cpus = Field(default=(), description="The CPUs to run on, such as `0-3`. Default: all.")
    stdin: Annotated[Literal["null", "fifo"], one_of] = Field(
        default="null",
        description="`fifo` connects stdin to the named pipe `runtime/units/APP/UNIT/NUMBER/stdio/stdin` in the home, "
        "so that other programs can write to it.",
    )
    incident_log: Text | None = Field(
        default=None,
        description="A regular expression. A matching line of output is recorded as an incident, which raises an alert "
        "and lasts until it is acknowledged. Use it for programs that report lost data only in their log.",
    )
    stderr: Annotated[Literal["own", "merge"], one_of] = Field(
        default="own", description="`merge` redirects stderr to stdout."
    )
    tty: Boolean = Field(
        default=False,
        description="Connect stdin, stdout and stderr to a pseudo-terminal, for programs that require one.",
    )
    uses_topics: Boolean = Field(
        default=True,
        description="With `false`, the unit gets no broker address or credentials, and a change of `engines.streams` "
        "does not restart it. Recipes default to `false`. If `engines.streams` has a password, so do all units "
        "except stages and tasks with a data trigger.",
    )
    success_exit: list[Integer] = Field(default=[], description="Exit statuses other than 0 that count as success.")
    listen: dict[str, Text] = Field(
        default={},
        description="Listening sockets that the platform holds open and passes to the unit through `LISTEN_FDS` "
        '(socket activation): `{http: "tcp://127.0.0.1:8080"}`.',
    )
    labels: dict[str, Text] = Field(default={}, description="Custom labels for selecting units.")
    logs: Logs = Field(default=Logs.defaults(), description="Log retention.")
    data: Annotated[Data | None, BeforeValidator(as_data, json_schema_input_type=bool | Data | None)] = Field(
        default=None,
        description="Declares persistent data in `${data_dir}`. Backups include the data, and the unit stays on its "
        "node and refuses to start if the data has vanished.",
    )
    test: Commands = Field(
        default=[],
        description="Commands with which `hw deploy` and `hw test` test this unit, such as `[[pytest, test_api.py]]`. "
        "They run in the release directory after the app's tests.",
    )
    upgrade: Upgrade | None = Field(default=None, description="Rolling update settings. Deployed apps only.")
    node: Nodes = Field(
        default=None,
        description="Where the unit may run: `any` node, `every` node, one of the named nodes, or nodes with labels "
        "such as `{site: north}`. `{every: {role: edge}}` runs one instance on each node with these labels. "
        "Deployed apps only. Default: the node where the app was deployed.",
    )
    access: Access | None = Field(
        default=None,
        description="Shared topics and published services that the unit may use on an edge node.",
    )
    needs: Needs | None = Field(
        default=None,
        description="Resources to reserve for each instance. An instance is placed only on a node with enough "
        "unreserved capacity.",
    )
    exclusive: Boolean = Field(
        default=False,
        description="Make the unit a singleton, with at most one run in the cluster even when nodes fail. If several "
        "nodes are eligible, the unit runs only while its node holds the `lease`.",
    )
    lease: Duration | None = Field(
        default=None,
        description="Lease duration for `exclusive`. A node that cannot renew the lease kills the unit before the "
        "lease expires, and other nodes wait for the expiry before starting it. Minimum: `3s`. Default: `6s`.",
    )


Ports = Annotated[list[Annotated[Integer, Field(ge=1, le=65535)]], Field(max_length=16)]


def as_publish(value: Any) -> Any:
    """Expand the short forms `publish: 80` and `publish: [80, 81]`."""
    return {"port": value[0], "more": value[1:]} if value and isinstance(value, list) else scalar_as("port")(value)


class Publish(Section):
    """Makes a service's port reachable from other machines, regardless of which node runs the service."""

    port: Integer = Field(
        ge=1, le=65535, description="The service is reachable at this port on 127.0.0.1 of every node."
    )
    name: Constant = Field(
        default="", description="Host name under which every node serves the service on port 443, as `https://NAME`."
    )
    more: Ports = Field(default=[], description="Up to 16 further ports. `publish: [A, B]` sets `port` and `more`.")
    peers: Ports = Field(
        default=[],
        description="Up to 16 ports that are published even while the service is not ready, for replication.",
    )
    rate_limit: Integer = Field(
        default=1000,
        ge=0,
        le=1_000_000,
        description="Requests per second that each node accepts for `name` from one client address. `0` means "
        "unlimited.",
    )


class Service(Unit):
    """A service is a long-running unit."""

    calendar: Hours | None = Field(
        default=None,
        description="Service hours: the times during which the service runs. They replace the `on-start` trigger.",
    )
    watchdog: Duration | None = Field(
        default=None,
        description="Watchdog timeout. The service is considered hung unless it sends `WATCHDOG=1` at least this "
        "often.",
    )
    watch: Annotated[Watch | None, BeforeValidator(as_watch, json_schema_input_type=str | list[str] | Watch | None)] = (
        Field(default=None, description="Reload the service when these files change, such as `[config/*.toml]`.")
    )
    proxy: Annotated[
        HttpProxy | None, BeforeValidator(scalar_as("listen"), json_schema_input_type=int | str | HttpProxy | None)
    ] = Field(
        default=None,
        description="Public address of an HTTP program that listens on `$PORT`, such as `8000` or `0.0.0.0:8000`. "
        "Enables zero-downtime updates and restarts.",
    )
    reload: Signal | None = Field(
        default=None,
        description="Signal that makes the service reload its configuration. Default: a reload restarts the service.",
    )
    publish: Annotated[
        Publish | None, BeforeValidator(as_publish, json_schema_input_type=int | list[int] | Publish | None)
    ] = Field(
        default=None,
        description="Port to make reachable from other machines, such as `8080`, or a map that adds an HTTPS host "
        "name.",
    )


class Task(Unit):
    """A task is a unit that runs to completion."""

    timeout: Duration | None = Field(
        default=None, description="Maximum duration of a run. A run that exceeds it is stopped and counts as failed."
    )
    concurrency: Integer | None = Field(
        default=None,
        ge=1,
        le=1000,
        description="Maximum number of concurrent runs. Each run uses a free instance number.",
    )
    pool: Constant = Field(
        default="",
        description="One of the platform's `pools`. Each run waits for a free slot in the pool.",
    )
    skip: Boolean = Field(
        default=False,
        description="Record each triggered run as successful without executing the command, so that downstream tasks "
        "proceed. Records and files stay pending. `hw run` still executes the task.",
    )
    finish_by: Annotated[
        FinishBy | None, BeforeValidator(scalar_as("time"), json_schema_input_type=str | FinishBy | None)
    ] = Field(
        default=None,
        description="Deadline as a time of day, such as `06:00`. A missed deadline is reported even if the task has "
        "not started; a run in progress continues.",
    )
    retries: Integer = Field(default=0, ge=0, le=1000, description="Number of times a failed run is retried.")
    rerun_safe: Boolean = Field(
        default=False,
        description="Declares the task idempotent, so that a run with an unknown outcome, for example after a power "
        "failure, may be repeated.",
    )


class Class(Service, Task):
    """Settings that units inherit. A class can inherit from another class."""
