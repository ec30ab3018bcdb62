"""Maps the keys of docker compose, systemd, supervisord, PM2, cron and Kubernetes to their equivalents. Pure.

`translation_hint` builds the hint for such a key, including its converted value: `cwd: /srv` gets "write `directory:
/srv`". A key without an equivalent gets an explanation instead.

Read next: `validate.py`, the caller. `config/importers/` translates whole files.
"""

import re
from collections.abc import Callable, Iterable, Mapping

from msgspec import Struct

from headworks.config.reading.value_parsers import signal_name, size
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode
from headworks.config.schema.yaml_snippets import as_list, as_text, as_written, command_argv
from headworks.foundation.durations import duration
from headworks.schedules.cron_expression import parse as parse_cron

SHOWN_MAX = 160  # characters in a suggestion; a longer value is omitted

# Other tools' enum values, as in `restart: unless-stopped`.
VALUE_ALIASES = {
    "no": "never", "false": "never", "off": "never", "none": "never", "unless-stopped": "always", "true": "always",
    "yes": "always", "unexpected": "on-failure", "onfailure": "on-failure",
    "healthy": "ready", "service_healthy": "ready", "process_healthy": "ready", "service_started": "started",
    "process_started": "started", "running": "started", "service_completed_successfully": "succeeded",
    "process_completed_successfully": "succeeded", "success": "succeeded", "process_completed": "completed",
    "done": "completed", "finished": "completed", "error": "failed", "failure": "failed",
}  # fmt: skip


class _Key(Struct, frozen=True):
    """A Headworks key, such as `stop.signal`, and the function that converts a value for it."""

    path: str
    value: Callable[[Node], str] = as_written


_Table = Mapping[str, _Key | str]  # normalized name → the equivalent key, or a hint


def translation_hint(section: str, known: Iterable[str], key: str, node: Node) -> str:
    """The hint for an unknown key; empty unless another tool uses it. `known` lists the section's valid keys."""
    equivalent = _TABLES.get(section, {}).get(_normalize_key(key))
    if isinstance(equivalent, str):
        return equivalent
    if equivalent is None or equivalent.path.partition(".")[0] not in known:
        return ""
    text = _entry(equivalent, node)
    return f"write `{text if len(text) <= SHOWN_MAX else equivalent.path.replace('.', ': ') + ': …'}`"


def is_synonym(section: str, key: str, ours: str) -> bool:
    """Whether `key` is another tool's name for the key `ours`."""
    equivalent = _TABLES.get(section, {}).get(_normalize_key(key))
    return isinstance(equivalent, _Key) and equivalent.path == ours


def translate_choice(value: Node, known: Iterable[str]) -> str:
    """Map another tool's value to one in `known`, as in `{condition: service_healthy}` → `ready`; otherwise empty."""
    while isinstance(value, MappingNode) and value.entries:
        value = value.get("condition") or next(iter(value.entries.values()))
    if not isinstance(value, ScalarNode):
        return ""
    word = value.text.lower()
    word = VALUE_ALIASES.get(word, word.partition(":")[0])  # `on-failure:5`
    return word if word in known else ""


def _normalize_key(key: str) -> str:
    return key.lower().replace("_", "").replace("-", "")


def _entry(key: _Key, node: Node) -> str:
    *parents, last = key.path.split(".")
    value = key.value(node)
    text = f"{last}: {value}" if value else f"{last}:"
    for name in reversed(parents):
        text = f"{name}: {{{text}}}"
    return text


# --- values


def _texts(node: Node) -> list[str]:
    items = node.items if isinstance(node, SequenceNode) else [node]
    return [item.text for item in items if isinstance(item, ScalarNode)]


def _command(node: Node) -> str:
    """Convert a command to a list, dropping compose's `CMD` or `CMD-SHELL` prefix."""
    words = _texts(node)
    if isinstance(node, ScalarNode):
        return as_list(command_argv(node.text))
    if words[:1] == ["CMD-SHELL"]:
        return as_list(command_argv(" ".join(words[1:])))
    return as_list(words[1:] if words[:1] == ["CMD"] else words)


def _env(node: Node) -> str:
    """Convert a map or a list of `NAME=value` to a map."""
    if isinstance(node, MappingNode):
        return as_written(node)
    pairs = [text.partition("=") for text in _texts(node)]
    return f"{{{', '.join(f'{as_text(name)}: {as_text(value)}' for name, _, value in pairs)}}}"


def _names(node: Node) -> str:
    """Convert unit names to a list. systemd writes them in one string."""
    return as_list(" ".join(_texts(node)).replace(",", " ").split()) if not isinstance(node, MappingNode) else "…"


def _seconds(node: Node) -> str:
    """Convert a duration in which a bare number means seconds."""
    text = as_written(node)
    return f"{text.strip(chr(34))}s" if text.strip('"').isdigit() else text


def _milliseconds(node: Node) -> str:
    text = as_written(node)
    return f"{text}ms" if text.isdigit() else text


def _policy(node: Node) -> str:
    return translate_choice(node, ("never", "always", "on-failure")) or "always"


def _attempts(node: Node) -> str:
    return f"{as_written(node)} in 5m"


def _first_number(node: Node) -> str:
    """The container port in `8080:80`."""
    return "".join(_texts(node)[:1]).rpartition(":")[2].partition("/")[0]


def _cpus(node: Node) -> str:
    return as_text(",".join(",".join(_texts(node)).split()))


def _schedule(node: Node) -> str:
    """Convert a cron expression or an interval to a trigger."""
    text = "".join(_texts(node)[:1])
    for key, parse in (("every", duration), ("cron", parse_cron)):
        words = text.removeprefix("@").removeprefix("every ") if key == "every" else text
        try:
            parse(words)
        except ValueError:
            continue
        return f"{{{key}: {as_text(words)}}}"
    return "{cron: 0 9 * * Mon-Fri}"


_Reader = Callable[[str], object]


def _url(text: str) -> None:
    if not text.startswith(("http://", "https://")):
        raise ValueError(text)


# For a scalar in place of a map: the keys that it may be meant for, each with a parser. The first that parses wins.
_SINGLE: dict[str, tuple[tuple[str, _Reader], ...]] = {
    "stop": (("grace", duration), ("signal", signal_name)),
    "ready": (("tcp", int), ("alive", duration), ("http", _url)),
    "health": (("tcp", int), ("http", _url)),
    "logs": (("keep", size), ("keep_for", duration)),
    "restart": (("backoff", duration),),
    "needs": (("memory", size), ("cpus", float)),
}


def as_map(key: str, node: Node) -> str:
    """Suggest the map that a scalar or list was meant as: `stop: 10s` → `stop: {grace: 10s}`. Empty if uncertain."""
    texts = _texts(node)
    if key == "env" and texts and all("=" in text for text in texts):
        return f"env: {_env(node)}"
    if key == "trigger" and len(texts) == 1 and texts[0][:1] in "0123456789*@e":
        return f"trigger: {_schedule(node)}"
    for name, read in _SINGLE.get(key, ()) if isinstance(node, ScalarNode) else ():
        try:
            read(texts[0])
        except ValueError:
            continue
        return f"{key}: {{{name}: {as_text(texts[0])}}}"
    return ""


def _autostart(node: Node) -> str:
    """For `autostart: false` and `enabled: false`."""
    return "manual" if as_written(node).strip('"').lower() in ("false", "no", "off", "0") else "on-start"


def _disabled(node: Node) -> str:
    return "on-start" if _autostart(node) == "manual" else "manual"


def _nested_converter(section: str) -> Callable[[Node], str]:
    """Return a converter for a nested map, which translates its keys and drops those without an equivalent."""

    def write(node: Node) -> str:
        if not isinstance(node, MappingNode):
            return as_written(node)
        entries = []
        for name, value in node.entries.items():
            equivalent = _TABLES[section].get(_normalize_key(name), _Key(name))
            if isinstance(equivalent, _Key):
                entries.append(_entry(equivalent, value))
        return f"{{{', '.join(entries)}}}"

    return write


def _login_module(node: Node) -> str:
    """Convert a Java client's `sasl.jaas.config`, omitting its password."""
    text = "".join(_texts(node))
    mechanism = "PLAIN" if "PlainLoginModule" in text else "SCRAM-SHA-512"
    match = re.search(r"""username=["']?([^"';\s]+)""", text)
    user = as_text(match[1] if match else "NAME")
    return f'{{mechanism: {mechanism}, username: {user}, password: "${{file:kafka.password}}"}}'


# --- keys


def _table(words: Mapping[str, _Key | str]) -> _Table:
    return {_normalize_key(word): equivalent for names, equivalent in words.items() for word in names.split()}


_NO_CONTAINERS = "use a prebuilt `image` with `mounts`; containers are rootless and share the host's network"
_OUTPUT = "output is captured automatically; view it with `hw logs NAME` and limit it with `logs: {keep: 64MiB}`"
_NO_MEMORY = "use `limits: {memory: 2GiB}`, which requires cgroup v2"

_PROBE: dict[str, _Key | str] = {
    "test command cmd": _Key("exec", _command),
    "interval period period_seconds": _Key("every", _seconds),
    "timeout_seconds": _Key("timeout", _seconds),
    "url uri http_get": _Key("http"),
    "port tcp_socket": _Key("tcp", _first_number),
}
_UNIT = _table(
    {
        "environment environment_variables env_vars": _Key("env", _env),
        "comment summary title": _Key("description"),
        "environment_file env_files dotenv": _Key("env_file"),
        "working_dir working_directory workdir work_dir cwd chdir dir folder path": _Key("directory"),
        "cmd exec exec_start execute run script program shell": _Key("command", _command),
        "args arguments": "put the arguments after the program: `command: [python, main.py, --fast]`",
        "schedule cron crontab on_calendar every interval": _Key("trigger", _schedule),
        "timezone time_zone tz": _Key("zone"),
        "healthcheck health_check liveness_probe": _Key("health", _nested_converter("Health")),
        "readiness_probe startup_probe": _Key("ready", _nested_converter("Ready")),
        "replicas numprocs scale processes workers": _Key("instances"),
        "ports expose": "with `image`, write `port: 80`; other programs bind their own ports, so pass the port in "
        "`command` or `env`, and wait for it with `ready: {tcp: 8080}`",
        "volumes": "declare `volumes:` at the top level, and pass `${volume:NAME}` in `command` or `env`",
        "tmpfs bind": "programs see the host's file system; use the host paths directly",
        "build dockerfile container_name networks network_mode privileged cap_add pull_policy": _NO_CONTAINERS,
        "requires wants needs after dependencies depends links": _Key("depends_on", _names),
        "part_of": "write `depends_on: {NAME: {follow: stop}}`",
        "binds_to": "write `depends_on: {NAME: {follow: end}}`",
        "exec_stop stop_command": _Key("stop.command", _command),
        "sla must_complete_times must_complete_by": _Key("finish_by"),
        "watch_delay": _Key("watch.settle", _milliseconds),
        "ignore_watch watch_ignore": "list only the files to watch: `watch: [config/*.toml]`",
        "develop": "write `watch: [config/*.toml]`",
        "autorestart restart_policy": _Key("restart", _policy),
        "start_retries max_restarts": _Key("restart.intensity", _attempts),
        "restart_sec": _Key("restart.backoff", _seconds),
        "restart_delay": _Key("restart.backoff", _milliseconds),
        "startsecs": _Key("ready.alive", _seconds),
        "pre_start exec_start_pre": "declare a task and depend on it: `depends_on: {prepare: succeeded}`",
        "autostart enabled": _Key("trigger", _autostart),
        "disabled": _Key("trigger", _disabled),
        "stop_signal kill_signal": _Key("stop.signal"),
        "stop_grace_period stop_wait_secs timeout_stop_sec stop_timeout termination_grace_period_seconds": _Key(
            "stop.grace", _seconds
        ),
        "kill_timeout": _Key("stop.grace", _milliseconds),
        "ulimits": _Key("limits"),
        "mem_limit memory memory_max memory_limit max_memory_restart resources": _NO_MEMORY,
        "stdout_logfile stderr_logfile logfile log_file out_file error_file log logging standard_output": _OUTPUT,
        "pty is_tty is_interactive terminal": "write `tty: true`",
        "stdin_open": "write `stdin: fifo`",
        "redirect_stderr": "write `stderr: merge`",
        "tags": _Key("labels"),
        "placement node_selector node_name affinity constraints": "write `node: any`, the name of a node, or a label: "
        "`node: {site: north}`",
        "retry max_retries max_attempts backoff_limit": _Key("retries"),
        "active_deadline_seconds": _Key("timeout", _seconds),
        "calendar": _Key("trigger.calendar"),
        "uid run_as username": _Key("user"),
        "gid": _Key("group"),
        "niceness": _Key("nice"),
        "priority": "use `nice` for CPU priority, or `depends_on: [NAME]` for the start order",
        "cpuset cpuset_cpus": _Key("cpu_affinity", _cpus),
        "secrets": 'write `env: {PASSWORD: "${secret:name}"}`',
        "on_failure": "declare a task with `trigger: {after: {NAME: failed}}`",
        "variables": "use `env` for environment variables, or `vars` for `${name}` substitution in this file",
        "type": "declare long-running programs under `services:` and programs that exit under `tasks:`",
        "name id": "a unit's name is the key under which it is declared",
    }
)
_SERVICE = _table(
    {
        "retries": "services restart automatically; limit the restarts with `restart: "
        "{intensity: 3 in 5m, on_limit: fail}`",
        "timeout": "limit a service's startup with `ready: {within: 1m}` and its shutdown with `stop: {grace: 10s}`",
        "concurrency": _Key("instances"),
        "pool": "pools are for tasks; a service would never release its slot",
        "skip": "use `trigger: manual` to prevent a service from starting automatically",
    }
)
_TASK = _table(
    {
        "start_retries max_restarts": _Key("retries"),
        "autorestart restart_policy": "tasks are not restarted; use `retries: 3` to retry a failed run",
        "pools semaphore mutex concurrency_group resource_group": "write `pool: NAME`, and `pools: {NAME: 2}` at the "
        "top of platform.yaml",
        "on_ice on_noexec noexec bypass skipped": "write `skip: true`; downstream tasks then proceed as if this task "
        "had succeeded",
        "pool_slots": "each run takes one slot of its `pool`",
    }
)
_FILE = _table(
    {
        "name project project_name": _Key("platform"),
        "processes programs apps units daemons containers": "declare long-running programs under `services:` and "
        "programs that exit under `tasks:`",
        "jobs crons cronjobs schedules": "write `tasks:` and schedule each task with a trigger, such as `trigger: "
        "{cron: 0 9 * * *}`",
        "environment": _Key("env", _env),
        "environment_file env_files dotenv": _Key("env_file"),
        "timezone time_zone tz": _Key("zone"),
        "import imports includes extends": _Key("include"),
        "defaults templates common": "write `classes:`; a unit with `class: NAME` inherits the settings of that class",
        "variables": _Key("vars"),
        "networks configs": _NO_CONTAINERS,
        "secrets": "store a secret with `hw secret set name` and reference it in `env` as `${secret:name}`",
        "queues streams": _Key("topics"),
        "holidays": _Key("calendars"),
    }
)
_PASSWORD = 'write `sasl: {password: "${file:kafka.password}"}` and store the password in that file'
_CLIENT_HINT = "configure producers and consumers in your own programs"
_STREAMS = _table(
    {
        "bootstrap.servers metadata.broker.list bootstrap brokers broker hosts host address addresses": _Key("servers"),
        "security.protocol": _Key("tls", lambda node: str("".join(_texts(node)).upper().endswith("SSL")).lower()),
        "ssl ssl.enabled": _Key("tls"),
        "ssl.ca.location ssl.cafile ca": _Key("tls.ca"),
        "ssl.certificate.location ssl.certfile certificate": _Key("tls.certificate"),
        "ssl.key.location ssl.keyfile key": _Key("tls.key"),
        "ssl.key.password": 'write `tls: {key_password: "${file:key.password}"}` and store the passphrase in that file',
        "ssl.endpoint.identification.algorithm": _Key(
            "tls.check_host", lambda node: str("".join(_texts(node)) not in ("", "none")).lower()
        ),
        "enable.ssl.certificate.verification": "use `tls: {check_host: false}` to disable host name verification",
        "ssl.truststore.location ssl.truststore.certificates": "write `tls: {ca: ca.pem}` and create the file with: "
        "keytool -exportcert -rfc -keystore STORE -alias NAME > ca.pem",
        "ssl.keystore.location": "write `tls: {certificate: own.pem, key: own.pem}` and create the file with: openssl "
        "pkcs12 -in STORE -nodes > own.pem",
        "ssl.truststore.type ssl.truststore.password ssl.keystore.type ssl.keystore.password": "remove this key; "
        "`tls:` uses PEM files",
        "sasl.mechanism sasl.mechanisms mechanism": _Key("sasl.mechanism"),
        "sasl.username username user": _Key("sasl.username"),
        "sasl.password password": _PASSWORD,
        "sasl.jaas.config": _Key("sasl", _login_module),
        "acks group.id client.id auto.offset.reset enable.auto.commit compression.type linger.ms": _CLIENT_HINT,
    }
)
_TABLES: dict[str, _Table] = {
    "Streams": _STREAMS,
    "Tls": _table(
        {"cafile ca_file ca.location": _Key("ca"), "cert certfile": _Key("certificate"), "keyfile": _Key("key")}
    ),
    "Sasl": _table({"user name": _Key("username"), "type mechanisms": _Key("mechanism")}),
    "Platform": _FILE,
    "Application": {**_FILE, "pools": "all apps share the pools, so declare them in platform.yaml"},
    "Class": _UNIT,
    "Service": {**_UNIT, **_SERVICE},
    "Task": {**_UNIT, **_TASK},
    "Trigger": _table(
        {
            "schedule crontab": _Key("cron"),
            "interval": _Key("every", _seconds),
            "at time start": _Key("calendar.start"),
            "timezone time_zone tz": _Key("zone"),
            "topic": _Key("data.topic"),
            "path glob files watch": _Key("file"),
            "reboot startup boot": "write `trigger: on-start`",
        }
    ),
    "Health": _table(
        {
            **_PROBE,
            "retries failure_threshold": _Key("failures"),
            "start_period initial_delay_seconds": "health checks start once the unit is ready; configure that with "
            "`ready:`",
        }
    ),
    "Ready": _table(
        {
            **_PROBE,
            "retries failure_threshold start_period initial_delay_seconds": "use `within` to limit the startup time",
        }
    ),
    "Restart": _table(
        {
            "condition": _Key("policy", _policy),
            "delay wait": _Key("backoff", _seconds),
            "max_attempts attempts max retries": _Key("intensity", _attempts),
        }
    ),
    "Stop": _table({"timeout wait": _Key("grace", _seconds), "exec cmd": _Key("command", _command)}),
    "Watch": _table({"path paths": _Key("files"), "delay": _Key("settle", _milliseconds)}),
    "Dependency": _table(
        {"restart": "write `follow: restart`", "required": "all dependencies are required; remove this key"}
    ),
    "Logs": _table({"max_size size": _Key("keep"), "max_age retention": _Key("keep_for")}),
}
