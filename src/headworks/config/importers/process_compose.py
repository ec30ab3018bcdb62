"""Imports process-compose.yaml. Processes become services, or tasks if they are scheduled or awaited to completion.

process-compose passes on its own environment and expands `${NAME}` throughout the file. A unit receives only the
variables in its `env:`, so those that a command uses are added there, and the command's shell expands them.

Read next: `foreign_yaml.py`.
"""

import os
import re
import shlex
import signal
from collections.abc import Sequence
from typing import Any

from headworks.config.importers import foreign_yaml
from headworks.config.importers.draft import Draft, ForeignFile, Format, drop_empty, read_file
from headworks.config.importers.env_beside import ENV_FILE, variables_beside
from headworks.config.importers.keys import Key
from headworks.config.importers.process_compose_texts import Texts
from headworks.config.importers.restarts import note_restarts, unless_exit
from headworks.config.importers.shell_lines import outer_variables
from headworks.config.importers.source import PROCESSES_MAX, SourceMapping
from headworks.config.reading.diagnostics import Location
from headworks.config.reading.layers import merge
from headworks.config.reading.variables import escape
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode
from headworks.errors import Error
from headworks.foundation.durations import duration_text
from headworks.native import signals

_COMPOSE_ONLY = "applies only to process-compose itself"
_OUTPUT = "output goes to `hw logs NAME` instead; update any program that reads this file"
_ENDS = "use `hw up --exit-with NAME` to stop the platform when a unit exits"
_AGENTS = "units cannot be exposed as MCP tools"
KEYS = (
    Key("name", "platform"),
    Key("processes", "services", "a process becomes a task if it has a schedule or others wait for it to complete"),
    Key("environment", "env"),
    Key("vars", "vars", "`{{.NAME}}` becomes `${NAME}`"),
    Key("shell.shell_command", "services.*.command"),
    Key("shell.shell_argument", "services.*.command"),
    Key(ENV_FILE, "env_file", "the file in the same directory, read when a unit starts"),
    Key("extends", "include", "merged into the new file, as is `process-compose.override.yaml`"),
    Key("processes.command", "services.*.command", "run in a shell only if necessary"),
    Key("processes.entrypoint", "services.*.command"),
    Key("processes.working_dir", "services.*.directory"),
    Key("processes.environment", "services.*.env", "shell variables that the command uses are added"),
    Key("processes.env_file", "services.*.env_file"),
    Key("processes.description", "services.*.description"),
    Key("processes.vars", "services.*.vars"),
    Key("processes.extends", "services.*", "the settings of both processes are merged"),
    Key("processes.namespace", "services.*.labels", "`hw restart --label namespace=NAME`"),
    Key("processes.replicas", "services.*.instances", "one service per replica if `PC_REPLICA_NUM` is used"),
    Key("processes.disabled", "services.*.trigger", "`manual`; also `is_disabled`"),
    Key("processes.is_disabled", "services.*.trigger"),
    Key("processes.is_foreground", "services.*.trigger", "`manual`"),
    Key("processes.depends_on", "services.*.depends_on"),
    Key("processes.depends_on.condition", "services.*.depends_on", "`process_healthy`, `process_log_ready`: `ready`"),
    Key("processes.availability.restart", "services.*.restart.policy", "the default, `no`, becomes `never`"),
    Key("processes.availability.backoff_seconds", "services.*.restart.backoff"),
    Key("processes.availability.max_restarts", "services.*.restart.intensity"),
    Key("processes.readiness_probe", "services.*.ready"),
    Key("processes.liveness_probe", "services.*.health"),
    Key("processes.ready_log_line", "services.*.ready.log"),
    Key("processes.success_exit_codes", "services.*.success_exit"),
    Key("processes.shutdown.command", "services.*.stop.command"),
    Key("processes.shutdown.signal", "services.*.stop.signal"),
    Key("processes.shutdown.timeout_seconds", "services.*.stop.grace"),
    Key("processes.shutdown.parent_only", "services.*.stop.to", "`main`"),
    Key("processes.schedule.cron", "tasks.*.trigger.cron"),
    Key("processes.schedule.timezone", "tasks.*.trigger.zone"),
    Key("processes.schedule.interval", "tasks.*.trigger.every"),
    Key("processes.schedule.run_on_start", "tasks.*.trigger.on-start"),
    Key("processes.schedule.max_concurrent", "tasks.*.concurrency"),
    Key("processes.is_daemon", "services.*.command", "a `sleep` keeps the unit running after the daemon detaches"),
    Key("processes.launch_timeout_seconds", "", "use `ready: {within: …}` to limit the startup time"),
    Key("processes.availability.exit_on_end", "", _ENDS),
    Key("processes.availability.exit_on_skipped", "", _ENDS),
    Key("processes.shutdown.send_keys", "", "set `stdin: fifo` and write the keys to it with `stop: {command: …}`"),
    Key("processes.is_tty", "services.*.tty"),
    Key("processes.is_interactive", "services.*.tty", "with `stdin: fifo`, a named pipe for input"),
    Key("processes.is_elevated", "", "set `user: root` and run the platform as root"),
    Key("processes.watch", "services.*.watch", "except the paths in `exclude`"),
    Key("processes.is_dotenv_disabled", "", "use `env_file: []` to skip `.env`"),
    Key("processes.log_location", "", _OUTPUT),
    Key("processes.mcp", "", _AGENTS),
    *(Key(f"processes.{name}", "", "`hw logs` shows the output unmodified") for name in (
        "log_configuration", "disable_ansi_colors", "truncate_log", "monitor_for", "monitor_silence_threshold")),
    Key("processes.is_template_disabled", "services.*.command", "`{{` is kept literally"),
    Key("env_cmds", "", "use command substitution in the command: `NAME=$(…) program`"),
    Key("log_location", "", _OUTPUT),
    Key("mcp_server", "", _AGENTS),
    *(Key(name, "", _COMPOSE_ONLY) for name in (
        "version", "log_level", "log_length", "log_configuration", "log_format", "is_strict", "disable_env_expansion",
        "is_tui_disabled", "ordered_shutdown", "shell.elevated_shell_command", "shell.elevated_shell_argument")),
)  # fmt: skip
DEFAULTS = ("compose.yml", "compose.yaml", "process-compose.yml", "process-compose.yaml")
OVERRIDES = tuple(name.replace(".y", ".override.y") for name in DEFAULTS)  # merged only into a file with a default name
CONDITIONS = {
    "process_started": "started",
    "process_healthy": "ready",
    "process_log_ready": "ready",
    "process_completed": "completed",
    "process_completed_successfully": "succeeded",
}
RESTARTS = ("no", "always", "on_failure", "exit_on_failure")
_HTTP_KEYS = {"host", "port", "path", "scheme", "status_code", "headers"}
_SPECIAL = re.compile(r"[\\.^$*+?()\[\]{}|]")  # in a regular expression; `re.escape` would also escape spaces
REPLICA, PROCESS = "PC_REPLICA_NUM", "PC_PROC_NAME"


def read(files: Sequence[ForeignFile], draft: Draft) -> None:
    """Add every process."""
    for file in files:
        node = _project(file, draft)
        overrides = [os.path.join(os.path.dirname(file.path), name) for name in OVERRIDES]
        for path in [path for path in overrides if file.name in DEFAULTS and os.path.isfile(path)][:1]:
            node = merge(node, _project(read_file(path), draft))
            draft.to_check(Location(path, 1), "override", f"{path} was merged into the new file")
        if isinstance(node, MappingNode):
            _File(file, node, draft).add()
            draft.runs_twice(Location(file.path, 1), "process-compose", "run `process-compose down`")
            draft.note_environment(Location(file.path, 1))
    note_restarts(draft)


def _project(file: ForeignFile, draft: Draft, ancestors: tuple[str, ...] = ()) -> Node:
    """Parse a file and merge it over the file that it extends."""
    node = foreign_yaml.read(file.text, file.path, draft.report)
    if not isinstance(node, MappingNode):
        return MappingNode(Location(file.path, 1))
    node = _with_maps(node)
    if (base := _child_text(node, "extends")) and file.path not in ancestors:
        path = os.path.join(os.path.dirname(file.path), base)
        try:
            base_project = _project(read_file(path), draft, (*ancestors, file.path))
        except Error as error:
            draft.report.add(node.keys["extends"], error.message)
            return node
        for process in _child_map(base_project, "processes").entries.values():
            if isinstance(process, MappingNode):  # it runs relative to the base file
                directory = os.path.join(os.path.dirname(base), _child_text(process, "working_dir")) or "."
                process.put("working_dir", process.location, ScalarNode(process.location, directory, directory))
        node = merge(base_project, node)
        draft.taken.add("extends")
    return node


def _with_maps(node: MappingNode) -> MappingNode:
    """Convert each `environment: [A=1]` to a map, so that files and processes can be merged."""
    converted = MappingNode(node.location)
    for key, value in node.entries.items():
        if key == "environment" and isinstance(value, SequenceNode):
            converted.put(key, node.keys[key], _as_map(value))
        else:
            converted.put(key, node.keys[key], _with_maps(value) if isinstance(value, MappingNode) else value)
    return converted


def _as_map(variables: SequenceNode) -> MappingNode:
    mapping = MappingNode(variables.location)
    for item in variables.items:
        name, equals, text = (item.text if isinstance(item, ScalarNode) else "").partition("=")
        text = text if equals else f"${{{name}}}"
        mapping.put(name, item.location, ScalarNode(item.location, text, text))
    return mapping


class _File:
    """Converts one file, and holds the state that its processes share."""

    def __init__(self, file: ForeignFile, node: MappingNode, draft: Draft) -> None:
        self.draft, self.path, self.top = draft, file.path, SourceMapping(draft, node)
        entries = _child_map(node, "processes").entries.items()
        self.processes = {name: child for name, child in entries if isinstance(child, MappingNode)}
        names = {name for child in (node, *self.processes.values()) for name in _child_map(child, "vars").entries}
        self.texts = Texts(draft, variables_beside(file, draft), {*names, REPLICA})
        dependencies = [_child_map(child, "depends_on").entries.items() for child in self.processes.values()]
        self.ends = {
            name for pairs in dependencies for name, child in pairs if "completed" in _child_text(child, "condition")
        }
        self.numbered = {  # replica names of the processes that use their replica number
            name: [f"{name}-{number}" for number in range(int(count))]
            for name, child in self.processes.items()
            if (count := _child_text(child, "replicas")).isdecimal() and 1 < int(count[:9]) <= PROCESSES_MAX
            if _mentions(child, REPLICA)
        }
        self.shell = _child_text(node.get("shell"), "shell_command") or "bash"
        self.shell_argument = _child_text(node.get("shell"), "shell_argument") or "-c"

    def add(self) -> None:
        """Add the file's variables and processes to the draft."""
        top, draft = self.top, self.draft
        draft.platform = top.text("name")
        draft.vars |= self.texts.variables(top.node("vars"))
        if env := self.texts.variables(top.node("environment")):
            draft.shared.setdefault(self.path, {})["env"] = env
        shell = SourceMapping(draft, _child_map(top.mapping, "shell"), "shell")
        for name in ("shell_command", "shell_argument"):
            shell.node(name)
        shell.report_unread()
        top.asked |= {"shell", "processes", *(key for key in top.mapping.entries if key.startswith("x-"))}
        draft.taken.add("processes")
        for name, process in self.processes.items():
            _Process(self, name, process).add()
        top.report_unread()

    def with_base(self, process: MappingNode, depth: int = 0) -> MappingNode:
        """Merge a process over the process that it extends."""
        base = self.processes.get(_child_text(process, "extends"))
        if base is None or depth > len(self.processes):
            return process
        merged = merge(self.with_base(base, depth + 1), process)
        assert isinstance(merged, MappingNode)
        return merged


class _Process:
    """Converts one process."""

    def __init__(self, file: _File, name: str, node: MappingNode) -> None:
        self.file, self.draft, self.texts, self.name = file, file.draft, file.texts, name
        self.location = node.location
        self.entry = SourceMapping(file.draft, file.with_base(node), "processes")

    def add(self) -> None:
        """Add the process to the draft, as a task if it has a schedule or others wait for it to complete."""
        entry, draft = self.entry, self.draft
        count = entry.count("replicas")
        unit, restart = self._settings(), self._restart()
        disabled, foreground = self._lowercase("disabled"), self._lowercase("is_foreground")
        is_disabled = (self._lowercase("is_disabled") or disabled) == "true"
        if is_disabled or foreground == "true":
            unit["trigger"] = "manual"
        schedule = self._schedule()
        is_awaited = self.name in self.file.ends and restart["policy"] == "never"
        if count > 1 and (schedule or is_awaited):
            draft.left_out(entry.location("replicas"), "processes.replicas", "a task runs one process")
        if schedule:
            if is_disabled:
                text = (
                    "the process is disabled, so its schedule is inactive; replace `manual` with the schedule to "
                    "enable it"
                )
                draft.to_check(self.entry.location("schedule"), "processes.schedule", text)
                schedule["trigger"] = "manual"
            draft.task(self.name, {**unit, **schedule}, self.location)
        elif is_awaited:
            draft.task(self.name, {**unit, "trigger": unit.get("trigger", "on-start")}, self.location)
        else:
            if restart["policy"] == "never" and "availability" not in entry.mapping.entries:
                text = (
                    "process-compose does not restart processes by default; remove `restart: never` to enable restarts"
                )
                draft.to_check(self.location, "processes.availability.restart", text)
            unit |= self._watch()
            probes = self._probes(can_restart=restart["policy"] != "never")
            unit |= drop_empty({"restart": restart["policy"] if len(restart) == 1 else restart, **probes})
            if count > 1 and self.name in self.file.numbered:
                draft.classes[self.name] = unit
                for number, name in enumerate(self.file.numbered[self.name]):
                    settings = {"class": self.name, "vars": {REPLICA: str(number)}}
                    draft.service(name, settings, self.location)
            else:
                draft.service(self.name, {**unit, **({"instances": count} if count > 1 else {})}, self.location)
        entry.report_unread()

    def _settings(self) -> dict[str, Any]:
        """The settings common to services and tasks."""
        entry, texts = self.entry, self.texts
        env = texts.variables(entry.node("environment"))
        settings: dict[str, Any] = {"command": self._command(env), "directory": self._directory()}
        settings |= {"env": env, "vars": texts.variables(entry.node("vars")), "labels": self._labels()}
        if _mentions(entry.mapping, REPLICA) and self.name not in self.file.numbered:
            settings["vars"] |= {REPLICA: "0"}
        settings["env_file"] = texts.text(entry.node("env_file"))
        settings["description"] = " ".join(texts.text(entry.node("description")).split())
        settings["depends_on"] = self._dependencies()
        settings["success_exit"] = [
            int(code.text) for code in entry.texts("success_exit_codes") if code.text.isdecimal()
        ]
        settings["stop"] = self._stop()
        if self._lowercase("is_interactive") == "true":
            settings |= {"tty": True, "stdin": "fifo"}
        if self._lowercase("is_tty") == "true":
            settings["tty"] = True
        entry.node("extends")
        return drop_empty(settings)

    def _directory(self) -> str:
        return self.draft.directory(self.texts.text(self.entry.node("working_dir")), self.file.path)

    def _command(self, env: dict[str, str]) -> list[str]:
        """Build the command, and add the inherited variables that it uses to `env`."""
        entry, shell = self.entry, self.file.shell
        line, program = entry.node("command"), entry.texts("entrypoint", keeps_empty=True)
        if not isinstance(line, ScalarNode) or not line.text.strip():
            words = [self.texts.text(word, templates=False) for word in program]
            if not words:
                self.draft.report.add(self.location, f"`{self.name}` has no `command`", "add one")
            return words
        words = self.texts.line(line, shell, templates=self._lowercase("is_template_disabled") != "true")
        if self._lowercase("is_daemon") == "true":  # the command forks and exits
            script = words[-1] if words[0] == shell else shlex.join(words)
            words = [shell, "-c", f"{{ {script.rstrip(';')}; }} && exec sleep infinity"]
        if words[0] == shell and words[1] == "-c":
            words[1] = self.file.shell_argument
            self._add_inherited_env(words, env)
        return words

    def _add_inherited_env(self, words: list[str], env: dict[str, str]) -> None:
        common = self.draft.shared.get(self.file.path, {}).get("env", {})
        for name in outer_variables(words, {*env, *self.file.texts.dotenv, *common}):
            if name == REPLICA:
                env[name] = f"${{{REPLICA}}}" if self.name in self.file.numbered else "0"
            else:
                env[name] = self.name if name == PROCESS else f"${{env:{name}:-}}"

    def _labels(self) -> dict[str, str]:
        """Convert namespaces to labels, one per namespace."""
        names = [node.text for node in self.entry.texts("namespace")]
        return {"namespace": names[0]} if len(names) == 1 else dict.fromkeys(names, "namespace")

    def _dependencies(self) -> dict[str, str]:
        conditions: dict[str, str] = {}
        node = self.entry.node("depends_on")
        for name, dependency in node.entries.items() if isinstance(node, MappingNode) else ():
            process = name if name in self.file.processes else re.sub(r"-\d+$", "", name)
            if process not in self.file.processes:
                self.draft.left_out(dependency.location, "processes.depends_on", f"unknown process `{name}`")
                continue
            self.draft.knows(
                dependency.location, "processes.depends_on.condition", _child_text(dependency, "condition"), CONDITIONS
            )
            condition = CONDITIONS.get(_child_text(dependency, "condition"), "started")
            if (
                "completed" in _child_text(dependency, "condition")
                and _child_text(self.file.processes[process].get("availability"), "restart") == "always"
            ):
                text = f"`{process}` always restarts and never completes, so the condition was changed to `ready`"
                self.draft.to_check(dependency.location, "processes.depends_on.condition", text)
                condition = "ready"
            self.draft.taken.add("processes.depends_on.condition")
            names = self.file.numbered.get(process, [process])
            conditions |= dict.fromkeys([name] if name in names else names, condition)
        return conditions

    # -- scheduling, stopping and probes

    def _schedule(self) -> dict[str, Any]:
        section = self._section("schedule")
        if not section.mapping.entries:
            return {}
        cron, zone, every = section.text("cron"), section.text("timezone"), section.text("interval")
        triggers: list[Any] = [{"cron": cron, **({"zone": zone} if zone else {})} if cron else {"every": every}]
        triggers[0]["missed"] = "skip"
        if every:
            text = "the interval is aligned to the clock, so `1h` means on the hour"
            self.draft.to_check(section.location("interval"), "processes.schedule.interval", text)
        if section.text("run_on_start") == "true":
            triggers.insert(0, "on-start")
        concurrency = self._number(section, "max_concurrent", 1)
        section.report_unread()
        if concurrency > 1 and isinstance(triggers[-1], dict):
            triggers[-1]["overlap"] = "allow_all"
        return {
            "trigger": triggers if len(triggers) > 1 else triggers[0],
            **({"concurrency": concurrency} if concurrency > 1 else {}),
        }

    def _watch(self) -> dict[str, Any]:
        """The `watch:` settings."""
        section = self._section("watch")
        files, directory = [], self.texts.text(self.entry.node("working_dir"))
        for item in section.maps("paths"):
            entry = SourceMapping(self.draft, item, "processes.watch.paths")
            path = os.path.normpath(os.path.join(directory, entry.text("path")))
            files += [f"{path}/**/{name.text}" for name in entry.texts("include")] or [f"{path}/**/*"]
            entry.report_unread()
        settle = section.text("debounce")
        section.report_unread()
        return (
            {"watch": {"files": files, "action": "restart", **({"settle": settle} if settle else {})}} if files else {}
        )

    def _restart(self) -> dict[str, Any]:
        section = self._section("availability")
        node = section.node("restart")
        policy = self.texts.constant(node) if isinstance(node, ScalarNode) else "no"
        restart: dict[str, Any] = {"policy": "always" if policy == "always" else "never"}
        if policy == "on_failure":
            codes = [code.text for code in self.entry.texts("success_exit_codes")]
            restart = unless_exit(sorted({0, *(int(code) for code in codes if code.isdecimal())}))
        self.draft.knows(section.location("restart"), "processes.availability.restart", policy, RESTARTS)
        wait_s, max_restarts = self._number(section, "backoff_seconds", 0), self._number(section, "max_restarts", 0)
        if policy == "exit_on_failure":
            self.draft.left_out(section.location("restart"), "processes.availability.restart", f"`{policy}`: {_ENDS}")
        if restart["policy"] != "never":
            restart |= {"backoff": duration_text(wait_s), "factor": 1} if wait_s else {}
            restart |= (
                {"intensity": f"{max_restarts + 1} in 1d", "reset_after": "1d", "on_limit": "fail"}
                if max_restarts
                else {}
            )
        section.report_unread()
        return restart

    def _stop(self) -> dict[str, Any]:
        section = self._section("shutdown")
        stop: dict[str, Any] = {}
        if isinstance(line := section.node("command"), ScalarNode) and line.text:
            stop["command"] = self.texts.line(line, self.file.shell)
        if (number := self._number(section, "signal", signal.SIGTERM)) != signal.SIGTERM:
            stop["signal"] = signals.name_of(number) if number in signals.NUMBERS.values() else number
        if grace_s := self._number(section, "timeout_seconds", 0):
            stop["grace"] = duration_text(grace_s)
        if section.text("parent_only") in ("true", "yes"):
            stop["to"] = "main"
        section.report_unread()
        return stop

    def _probes(self, *, can_restart: bool) -> dict[str, Any]:
        """Convert the probes. With `can_restart`, `readiness_probe` is also the fallback health check."""
        ready, ready_times = self._probe("readiness_probe")
        health, health_times = self._probe("liveness_probe")
        limit_s = ready_times["delay"] + ready_times["every"] * ready_times["failures"]
        probes: dict[str, Any] = {"ready": {**ready, **({"within": duration_text(limit_s)} if limit_s > 60 else {})}}
        if pattern := self.entry.text("ready_log_line"):
            probes["ready"] = {"log": escape(_SPECIAL.sub(r"\\\g<0>", pattern))}
            text = (
                "a process that does not log it within `ready.within` fails, whereas process-compose waits indefinitely"
            )
            self.draft.to_check(self.entry.location("ready_log_line"), "processes.ready_log_line", text)
        elif health and not ready and health_times["delay"] > 1:  # health checks begin once the unit is ready
            probes["ready"] = {"alive": duration_text(health_times["delay"])}
        times = health_times if health else ready_times
        if probe := health or (ready if can_restart else {}):
            probes["health"] = {**probe, "every": duration_text(times["every"]), "failures": times["failures"]}
        return probes if ready or health or pattern else {}

    def _probe(self, name: str) -> tuple[dict[str, Any], dict[str, int]]:
        """Return a probe's check and its timing."""
        section = self._section(name)
        names = {"delay": "initial_delay_seconds", "every": "period_seconds", "failures": "failure_threshold"}
        defaults = {"delay": 0, "every": 10, "failures": 3}
        times = {key: max(defaults[key] and 1, self._number(section, old, defaults[key])) for key, old in names.items()}
        timeout_s = self._number(section, "timeout_seconds", 1)
        check: dict[str, Any] = {}
        if isinstance(http := section.node("http_get"), MappingNode):
            parts = {key: self.texts.text(node) for key, node in http.entries.items() if isinstance(node, ScalarNode)}
            port = f":{parts['port']}" if parts.get("port") else ""
            host, path = parts.get("host") or "127.0.0.1", parts.get("path", "/")
            check["http"] = f"{parts.get('scheme') or 'http'}://{host}{port}/{path.removeprefix('/')}"
            if status := parts.get("status_code"):
                check["status"] = status
            for key in sorted(http.entries.keys() - _HTTP_KEYS):
                self.draft.left_out(http.keys[key], f"processes.{name}.http_get.{key}")
            if "headers" in http.entries:
                text = "request headers are not imported; add them to the check as `headers:`"
                self.draft.left_out(http.keys["headers"], f"processes.{name}.http_get.headers", text)
        elif isinstance(program := section.node("exec"), MappingNode):
            line, directory = program.get("command"), _child_text(program, "working_dir")
            if isinstance(line, ScalarNode):
                check["exec"] = self.texts.line(line, self.file.shell)
                if directory:
                    check["exec"] = [self.file.shell, "-c", 'cd "$0" && exec "$@"', directory, *check["exec"]]
        if check and timeout_s != 1:
            check["timeout"] = duration_text(timeout_s)
        if self._number(section, "success_threshold", 1) > 1:
            key = f"processes.{name}.success_threshold"
            self.draft.left_out(section.location("success_threshold"), key, "one successful check is enough")
        section.report_unread()
        return check, times

    # -- values

    def _section(self, name: str) -> SourceMapping:
        """The map under a key, or an empty map."""
        node = self.entry.node(name)
        return SourceMapping(
            self.draft, node if isinstance(node, MappingNode) else MappingNode(self.location), f"processes.{name}"
        )

    def _lowercase(self, name: str) -> str:
        return self.entry.text(name).lower()

    def _number(self, section: SourceMapping, name: str, default: int) -> int:
        node = section.node(name)
        text = self.texts.constant(node) if isinstance(node, ScalarNode) else ""
        if text and not text.isdecimal():
            self.draft.report.add(section.location(name), f"`{name}` must be an integer", "example: 10")
        return int(text) if text.isdecimal() else default


def _child_map(node: Node | None, name: str) -> MappingNode:
    """The map under a key, or an empty map."""
    child = node.get(name) if isinstance(node, MappingNode) else None
    return child if isinstance(child, MappingNode) else MappingNode(Location("", 0))


def _child_text(node: Node | None, name: str) -> str:
    """The string under a key, or an empty string."""
    child = node.get(name) if isinstance(node, MappingNode) else None
    return child.text if isinstance(child, ScalarNode) and child.value is not None else ""


def _mentions(node: Node, word: str) -> bool:
    """Whether any string in the tree contains `word`."""
    if isinstance(node, ScalarNode):
        return word in node.text
    return any(
        _mentions(child, word) for child in (node.items if isinstance(node, SequenceNode) else node.entries.values())
    )


FORMAT = Format(
    name="process-compose",
    files="`process-compose.yaml`",
    named=("process-compose*.y*ml",),
    looks=lambda file: (
        file.name.endswith((".yaml", ".yml")) and bool(re.search(r"^processes:", file.text, re.MULTILINE))
    ),
    read=read,
    keys=KEYS,
)
