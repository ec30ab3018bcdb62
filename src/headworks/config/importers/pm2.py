"""Imports a PM2 ecosystem file in JavaScript, JSON or YAML. Apps become services, or tasks if only cron restarts them.

In PM2's cluster mode, several processes share a port and can send messages such as `ready`. Node.js offers both only to
its child processes, so such programs are started by `CLUSTER`, a short script in `vars:` that uses the Node.js
`cluster` module.

Read next: `javascript.py`.
"""

import json
import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import PurePath
from typing import Any

from headworks.config.importers import foreign_yaml, javascript
from headworks.config.importers.draft import Draft, ForeignFile, Format, drop_empty
from headworks.config.importers.env_beside import ENV_FILE, variables_beside
from headworks.config.importers.javascript import ExpressionNode
from headworks.config.importers.keys import Key, normalize_path
from headworks.config.importers.merging import plain_name
from headworks.config.importers.restarts import note_restarts, restart_limit
from headworks.config.importers.shell_lines import command_of, outer_variables
from headworks.config.importers.source import SourceMapping
from headworks.config.reading.diagnostics import Location
from headworks.config.reading.variables import escape
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode
from headworks.foundation.durations import duration_text

_OUTPUT = "output goes to `hw logs NAME` instead; update any program that reads this file"
_PM2_ONLY = "applies only to PM2 itself"
_TIMES = "use `hw logs --time` to show timestamps"
KEYS = (
    Key("apps.name", "services.*"),
    Key("apps.script", "services.*.command", "the file extension selects the interpreter, as in PM2"),
    Key("apps.args", "services.*.command"),
    Key("apps.interpreter", "services.*.command"),
    Key("apps.node_args", "services.*.command", "also `interpreter_args`"),
    Key("apps.cwd", "services.*.directory"),
    Key("apps.env", "services.*.env", "PM2 also passes on your shell's environment; add any variables that you need"),
    Key("apps.env_NAME", "services.*.env", "select one with `hw import --environment production`"),
    Key("apps.port", "services.*.env", "as PORT"),
    Key("apps.instances", "services.*.instances", "`max` means one per CPU"),
    Key("apps.exec_mode", "services.*.command", "`cluster` instances share a port through the Node.js cluster module"),
    Key("apps.increment_var", "services.*.env"),
    Key("apps.instance_var", "services.*.env", "NODE_APP_INSTANCE counts from 0, as with PM2"),
    Key("apps.wait_ready", "services.*.ready"),
    Key("apps.autostart", "services.*.trigger", "`false`: `manual`"),
    Key("apps.autorestart", "services.*.restart.policy", "`false` becomes `never`, or a task if `cron_restart` is set"),
    Key("apps.cron_restart", "tasks.*.trigger.cron", "a service is restarted at these times"),
    Key("apps.restart_delay", "services.*.restart.backoff"),
    Key("apps.exp_backoff_restart_delay", "services.*.restart.backoff"),
    Key("apps.max_restarts", "services.*.restart.intensity"),
    Key("apps.min_uptime", "services.*.restart.reset_after"),
    Key("apps.stop_exit_codes", "services.*.restart.prevent"),
    Key("apps.kill_timeout", "services.*.stop.grace", "1.6 seconds by default, as in PM2"),
    Key("apps.treekill", "services.*.stop.to", "`false`: `main`"),
    Key("apps.uid", "services.*.user", "also `user`"),
    Key("apps.gid", "services.*.group"),
    Key("apps.namespace", "services.*.labels", "`hw restart --label namespace=NAME`"),
    Key("apps.listen_timeout", "", "use `ready: {within: 10s}`, which restarts a program that is not ready in time"),
    Key("apps.max_memory_restart", "", "pass `--max-old-space-size=300` to make Node.js exit at that heap size"),
    Key("apps.watch", "services.*.watch", "`true` watches the directory's current contents, except packages and logs"),
    Key("apps.watch_delay", "services.*.watch.settle"),
    Key("apps.ignore_watch", "", "list only the files to watch in `watch:`"),
    Key("apps.watch_options", "", "`watch:` has no equivalent options"),
    Key("apps.shutdown_with_message", "", "the program receives SIGINT instead"),
    Key("apps.out_file", "", _OUTPUT),
    Key("apps.error_file", "", _OUTPUT),
    Key("apps.log_file", "", _OUTPUT),
    Key("apps.pid_file", "", "no PID file is written; use `hw ps`, and update any program that reads this file"),
    Key("apps.log_date_format", "", _TIMES),
    Key("apps.time", "", _TIMES),
    Key("apps.log_type", "", "`hw logs --json`"),
    Key("apps.disable_logs", "", "use `logs: {keep: 1MiB}` to keep less output"),
    Key("apps.post_update", "", "run these commands yourself, before `hw apply`"),
    Key("apps.filter_env", "", "units inherit only PATH from your shell"),
    *(Key(f"apps.{name}", "", _PM2_ONLY) for name in (
        "merge_logs", "name_prefix", "append_env_to_name", "install_url", "source_map_support",
        "disable_source_map_support", "vizion", "execute_command", "force", "trace", "disable_trace", "v8",
        "event_loop_inspector", "deep_monitoring", "pmx", "automation", "username", "windowsHide", "kill_retry_time",
        "write", "io")),
    Key(ENV_FILE, "env_file", "the file in the same directory, if it is loaded with `dotenv`"),
    Key("deploy", "", "copy the files to the server as before, then run `hw apply` there"),
)  # fmt: skip
ALIASES = {
    "script": ("exec", "cmd", "command"),
    "interpreter": ("exec_interpreter",),
    "node_args": ("interpreter_args",),
    "out_file": ("out", "output", "out_log"),
    "error_file": ("error", "err", "err_file", "err_log"),
    "log_file": ("log",),
    "pid_file": ("pid",),
    "cron_restart": ("cron",),
    "merge_logs": ("combine_logs",),
    "uid": ("user",),
}
INTERPRETERS = {".sh": "bash", ".py": "python", ".rb": "ruby", ".php": "php", ".pl": "perl", ".js": "node",
                ".cjs": "node", ".mjs": "node", ".coffee": "coffee", ".ls": "lsc", ".ts": "bun",
                ".tsx": "bun"}  # fmt: skip
_NEVER_WATCHED = (".*", "node_modules", "log", "logs", "tmp", "*.log", "*.pid", "*.db*", "*.sqlite*", "*.sock")
KILL_TIMEOUT_S = 1.6  # PM2's defaults
MIN_UPTIME_S = 1.0
BACKOFF_MAX_S = 15.0
WATCHED_MAX = 30  # patterns for `watch: true`
_ENVIRONMENT = re.compile(r"(?<!\$)\$\{env:(\w+)(?::-([^}]*))?\}")
CLUSTER_NAME = "${cluster}"
CLUSTER = """\
// PM2's cluster mode with node's own: NUMBER [OPTIONS OF NODE] -- PROGRAM [ARGUMENTS]
const cluster = require("cluster"), [number, ...rest] = process.argv.slice(1);
const at = rest.indexOf("--"), count = +number || require("os").cpus().length;
let ready = 0, stopping = false;
cluster.setupPrimary({execArgv: rest.slice(0, at), exec: rest[at + 1], args: rest.slice(at + 2)});
const start = instance => cluster.fork({NODE_APP_INSTANCE: instance})
  .on("message", text => text == "ready" && ++ready == count && require("fs").writeSync(3, "\\n"))
  .on("exit", () => stopping || setTimeout(start, 1000, instance));
for (let instance = 0; instance < count; instance++) start(instance);
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => {
  stopping = true;
  for (const worker of Object.values(cluster.workers)) worker.process.kill(signal);
});
"""


def read(files: Sequence[ForeignFile], draft: Draft) -> None:
    """Add every app."""
    for file in files:
        if file.name.endswith((".yml", ".yaml")):
            node = foreign_yaml.read(file.text, file.path, draft.report)
        else:
            node = javascript.read(file.text, file.path, draft.report)
        dotenv = variables_beside(file, draft) if "dotenv" in file.text else {}
        for app in _apps(node, draft):
            _App(draft, app, dotenv).add()
        draft.runs_twice(Location(file.path, 1), "PM2", f"run `pm2 delete {file.path}` and `pm2 save`")
        draft.note_environment(Location(file.path, 1))
    note_restarts(draft, "16 unstable starts")


def _apps(node: Node | None, draft: Draft) -> Iterator[MappingNode]:
    """Yield the apps from a top-level list, the `apps` key, or a single top-level app."""
    if isinstance(node, MappingNode):
        if "deploy" in node.entries:
            draft.left_out(node.keys["deploy"], "deploy")
        node = node.get("apps") or node.get("pm2") or (node if "script" in node.entries else None)
    for app in node.items if isinstance(node, SequenceNode) else [node]:
        if isinstance(app, MappingNode):
            yield app
        elif app is not None:
            message = "this expression can only be evaluated by Node.js"
            draft.report.add(
                app.location, message, "use `--evaluate` to run the file with Node.js and import the result"
            )


class _App:
    """Converts one app."""

    def __init__(self, draft: Draft, node: MappingNode, dotenv: Mapping[str, str]) -> None:
        self.draft, self.location, self.dotenv = draft, node.location, dotenv
        self.entry = entry = SourceMapping(draft, self._normalize_keys(node), "apps")
        self.numbers = entry.text("instance_var") or "NODE_APP_INSTANCE", entry.text("increment_var")

    def add(self) -> None:
        """Add the app to the draft, as a task if only `cron_restart` restarts it."""
        entry = self.entry
        script = entry.text("script", needed=True)
        name = entry.text("name") or (PurePath(script.split()[0]).stem if script.strip() else "")
        env, count, cron = self._env(), self._count(), entry.text("cron_restart")
        settings: dict[str, Any] = {"command": self._command(script, env, count)}
        settings |= {key: entry.text(old) for key, old in (("directory", "cwd"), ("user", "uid"), ("group", "gid"))}
        settings["directory"] = self.draft.directory(settings["directory"], self.location.file)
        settings["env"] = env
        if namespace := entry.text("namespace"):
            settings["labels"] = {"namespace": namespace}
        settings["stop"] = self._stop(settings["command"])
        triggers: list[Any] = [] if self._has_value("autostart", "false") else ["on-start"]
        if self._has_value("autorestart", "false") and cron not in ("", "0"):
            if count != 1:
                self.draft.left_out(entry.location("instances"), "apps.instances", "a task runs one process")
            entry.report_unread()
            schedule = {"cron": cron, "missed": "skip", "overlap": "cancel_other"}
            self.draft.task(name, {**drop_empty(settings), "trigger": [*triggers, schedule]}, self.location)
            return
        settings |= {"trigger": "" if triggers else "manual", "ready": self._ready(), "restart": self._restart()}
        settings["watch"] = self._watch(entry.text("cwd"))
        entry.report_unread()
        if CLUSTER_NAME in settings["command"]:
            self._note_cluster()
            count = 1
        elif count == 1 and entry.keys.keys() & {"instances", "instancevar"}:
            env.setdefault(self.numbers[0], 0)
        names = self._services(name, drop_empty(settings), count)
        if cron not in ("", "0"):
            task = {"command": ["hw", "restart", *map(plain_name, names)], "trigger": {"cron": cron, "missed": "skip"}}
            self.draft.task(f"{name}-restart", task, self.location, made=True)

    def _note_cluster(self) -> None:
        """The service is the primary process, so its settings do not reach the workers."""
        text = "a worker that exits is always restarted after a second; `restart:` applies only to the primary process"
        self.draft.to_check(self.location, "apps.exec_mode", text)
        for key in ("instance_var", "increment_var"):
            if self.entry.text(key) not in ("", "NODE_APP_INSTANCE"):
                text = "cluster workers get their number only as NODE_APP_INSTANCE"
                self.draft.left_out(self.entry.location(key), f"apps.{key}", text)

    def _services(self, name: str, settings: dict[str, Any], count: int) -> list[str]:
        """Add a service, or one per instance, since PM2 passes each its zero-based number. Returns their names."""
        variable, incremented = self.numbers
        if count == 1:
            self.draft.service(name, settings, self.location)
            return [name]
        self.draft.classes[name] = settings
        names = [f"{name}-{number}" for number in range(count or os.cpu_count() or 1)]
        for number, numbered in enumerate(names):
            env: dict[str, Any] = {variable: number}
            if (first := str(settings.get("env", {}).get(incremented, ""))).isdecimal():
                env[incremented] = int(first) + number
            self.draft.service(numbered, {"class": name, "env": env}, self.location, made=True)
        return names

    # -- command and environment

    def _command(self, script: str, env: dict[str, Any], count: int) -> list[str]:
        entry = self.entry
        args, options = self._arguments("args"), self._arguments("node_args")
        interpreter, mode = entry.text("interpreter"), entry.text("exec_mode")
        directory = os.path.join(os.path.dirname(self.location.file), entry.text("cwd"))
        is_shell_line = " " in script.strip() and not os.path.isfile(os.path.join(directory, script))
        if is_shell_line:  # PM2 ignores `args` in this case
            command = command_of(script, "bash")
            for name in outer_variables(command, {*env, *self.dotenv}):
                self.draft.to_check(entry.location("script"), name, "read from the environment of `hw up`")
                env[name] = f"${{env:{name}:-}}"
            return command
        if not interpreter:
            interpreter = INTERPRETERS.get(PurePath(script).suffix) or self._detect_interpreter(script)
        if interpreter == "none":
            return [script, *args]
        if "python" in interpreter:
            env.setdefault("PYTHONUNBUFFERED", "1")
        if "node@" in interpreter:
            self.draft.to_check(entry.location("interpreter"), "apps.interpreter", "the `node` found in PATH is used")
            interpreter = "node"
        is_node = PurePath(interpreter).name == "node"
        is_cluster = count != 1 and not mode.startswith("fork")
        if is_node and (is_cluster or self._has_value("wait_ready", "true")):
            self.draft.vars["cluster"] = escape(CLUSTER)
            return [interpreter, "-e", CLUSTER_NAME, str(count if is_cluster else 1), *options, "--", script, *args]
        return [interpreter, *options, script, *args]

    def _detect_interpreter(self, script: str) -> str:
        """Choose the interpreter for a script without a known extension. Package scripts run under Node.js."""
        path = os.path.join(os.path.dirname(self.location.file), self.entry.text("cwd"), script)
        try:
            with open(path, "rb") as file:
                first = file.readline(200)
        except OSError:
            return "none" if "/" not in script or script.startswith("/") else "node"
        return "none" if first.startswith(b"\x7fELF") or (first.startswith(b"#!") and b"node" not in first) else "node"

    def _arguments(self, name: str) -> list[str]:
        """Read arguments from a list, or split a string like a shell."""
        node = self.entry.node(name)
        if isinstance(node, ScalarNode):
            try:
                return shlex.split(node.text) if node.value is not None else []
            except ValueError:
                return node.text.split()
        return [item.text for item in self.entry.texts(name, keeps_empty=True)]

    def _env(self) -> dict[str, Any]:
        """Merge `env`, the selected `env_NAME` and the port, in that order."""
        env: dict[str, Any] = {}
        for key in sorted(self.entry.mapping.entries, key=lambda name: name != "env"):
            if key == "env" or (key.startswith("env_") and key[4:] == self.draft.environment):
                env |= self._variables(self.entry.node(key))
                self.draft.taken.add("apps.env" if key == "env" else "apps.env_NAME")
            elif key.startswith("env_"):
                self.entry.asked.add(key)
                text = f"use `hw import --environment {key[4:]}` to import these variables"
                self.draft.to_check(self.entry.location(key), f"apps.{key}", text)
        if port := self.entry.text("port"):
            env["PORT"] = port
        return env

    def _variables(self, node: Node | None) -> dict[str, Any]:
        env: dict[str, Any] = {}
        for name, value in node.entries.items() if isinstance(node, MappingNode) else ():
            if isinstance(value, ExpressionNode):
                self._report_expression(value.location, f"apps.env.{name}")
            elif not isinstance(value, ScalarNode):
                env[name] = escape(json.dumps(_plain(value), separators=(",", ":"), ensure_ascii=False))
            elif value.value is not None and not (value.text == f"${{env:{name}}}" and name in self.dotenv):
                env[name] = value.value if isinstance(value.value, int | float) else self._resolve_env(value)
        return env

    def _resolve_env(self, node: ScalarNode) -> str:
        """Resolve environment references from `.env`, or make them optional, as they are in JavaScript."""

        def resolve(match: re.Match[str]) -> str:
            if match[1] in self.dotenv:
                self.draft.to_check(node.location, match[1], f"its value was copied from {ENV_FILE} into the new file")
                return escape(self.dotenv[match[1]])
            if match[2] is None:
                self.draft.to_check(node.location, match[1], "read from the environment of `hw up`")
            return f"${{env:{match[1]}:-{match[2] or ''}}}"

        return _ENVIRONMENT.sub(resolve, node.text)

    # -- restarting and stopping

    def _count(self) -> int:
        """The number of instances, or 0 for one per CPU."""
        text = self.entry.text("instances") or "1"
        if text.startswith("-") and text[1:].isdecimal():
            return max(1, (os.cpu_count() or 1) - int(text[1:]))
        if text.isdecimal():
            return self.entry.count("instances")
        if text.lower() != "max":
            hint = f"`{text}` is neither a number nor `max`, so one process runs per CPU"
            self.draft.to_check(self.entry.location("instances"), "apps.instances", hint)
        return 0

    def _ready(self) -> dict[str, Any]:
        if self._has_value("wait_ready", "true"):
            text = (
                "a program that does not send `ready` within a minute is restarted, whereas PM2 assumes that it "
                "is ready"
            )
            self.draft.to_check(self.entry.location("wait_ready"), "apps.wait_ready", text)
            return {"fd": 3}
        return {}

    def _restart(self) -> Any:
        entry = self.entry
        if self._has_value("autorestart", "false"):
            return "never"
        fixed_s, growing_s = self._seconds("restart_delay"), self._seconds("exp_backoff_restart_delay")
        wait_s, factor = growing_s or fixed_s, 1.5 if growing_s else 1
        restart: dict[str, Any] = {"backoff": duration_text(wait_s), "factor": factor} if wait_s else {}
        if growing_s:
            restart["backoff_max"] = duration_text(max(growing_s, BACKOFF_MAX_S))
        restart |= self._restart_limit(wait_s, factor)
        if codes := [int(code.text) for code in entry.texts("stop_exit_codes") if code.text.isdecimal()]:
            restart["prevent"] = codes
        return restart

    def _restart_limit(self, wait_s: float, factor: float) -> dict[str, Any]:
        """PM2 counts runs shorter than `min_uptime`, and only for `max_restarts` times that long after a start."""
        uptime_s = self._seconds("min_uptime")
        stable = {"reset_after": duration_text(uptime_s)} if uptime_s > wait_s else {}
        if not (text := self.entry.text("max_restarts")).isdecimal():
            return stable
        retries = max(0, int(text) - 1)
        uptime_s = uptime_s or MIN_UPTIME_S
        if retries * wait_s >= (retries + 1) * uptime_s:  # PM2 never reaches its limit
            return stable
        if limit := restart_limit(retries, uptime_s, *((wait_s, factor) if wait_s else ())):
            text = "the limit always applies, whereas PM2 applies it only for a while after `pm2 start`"
            self.draft.to_check(self.entry.location("max_restarts"), "apps.max_restarts", text)
        return limit | stable

    def _stop(self, command: list[str]) -> dict[str, Any]:
        """PM2 stops programs with SIGINT, which `CLUSTER` forwards to its workers."""
        stop = {"signal": "INT", "grace": duration_text(self._seconds("kill_timeout") or KILL_TIMEOUT_S)}
        if self._has_value("treekill", "false") or CLUSTER_NAME in command:
            stop["to"] = "main"
        return stop

    def _watch(self, directory: str) -> dict[str, Any]:
        """The `watch:` settings. A path without an extension is treated as a directory."""
        delay_s, paths = self._seconds("watch_delay"), [item.text for item in self.entry.texts("watch")]
        if paths == ["true"]:
            paths = self._all_files(os.path.join(os.path.dirname(self.location.file), directory))
            text = "watches the file types and directories that exist now, except `node_modules`, logs and hidden files"
            if not paths:
                text = "list the files, excluding logs and packages: `watch: {files: [src/**/*.js], action: restart}`"
            report = self.draft.to_check if paths else self.draft.left_out
            report(self.entry.location("watch"), "apps.watch", text)
        files = [item if PurePath(item).suffix or "*" in item else f"{item.rstrip('/')}/**/*" for item in paths]
        if not files or paths[0] == "false":
            return {}
        settle = {"settle": duration_text(delay_s)} if delay_s else {}
        return {
            "files": [os.path.normpath(os.path.join(directory, item)) for item in files],
            "action": "restart",
            **settle,
        }

    def _all_files(self, directory: str) -> list[str]:
        """Patterns for what PM2 watches in a directory, except logs and other files that change constantly."""
        ignored = [
            *_NEVER_WATCHED,
            *(item.text.strip("./").removesuffix("/*") for item in self.entry.texts("ignore_watch")),
        ]
        patterns: set[str] = set()
        try:
            with os.scandir(directory or ".") as entries:
                for entry in entries:
                    if not any(fnmatchcase(entry.name, pattern) for pattern in ignored):
                        patterns.add(f"{entry.name}/**/*" if entry.is_dir() else f"*{PurePath(entry.name).suffix}")
        except OSError:
            return []
        patterns.discard("*")  # from a file without an extension; it would match everything
        return sorted(patterns) if len(patterns) <= WATCHED_MAX else []

    def _seconds(self, name: str) -> float:
        """Parse a duration. A bare number is in milliseconds; `10s`, `5m` and `1h` are also accepted."""
        text = self.entry.text(name)
        match = re.fullmatch(r"(\d+(?:\.\d+)?)(ms|s|m|h)?", text)
        if text and not match:
            self.draft.report.add(
                self.entry.location(name), f"`{name}` must be a number of milliseconds", "example: 3000"
            )
        units = {None: 0.001, "ms": 0.001, "s": 1, "m": 60, "h": 3600}
        return float(match[1]) * units[match[2]] if match else 0

    def _has_value(self, name: str, word: str) -> bool:
        return self.entry.text(name).lower() == word

    # -- input normalization

    def _normalize_keys(self, node: MappingNode) -> MappingNode:
        """Replace key aliases with canonical names, and report and drop expressions."""
        names = {normalize_path(alias): name for name, aliases in ALIASES.items() for alias in aliases}
        normalized = MappingNode(node.location)
        for key, value in node.entries.items():
            if isinstance(value, ExpressionNode):
                self._report_expression(node.keys[key], f"apps.{key}")
            else:
                normalized.put(names.get(normalize_path(key), key), node.keys[key], value)
        return normalized

    def _report_expression(self, location: Location, key: str) -> None:
        self.draft.left_out(
            location, key, "this expression can only be evaluated by Node.js; use `hw import --evaluate`"
        )


def _plain(node: Node) -> Any:
    if isinstance(node, MappingNode):
        return {key: _plain(child) for key, child in node.entries.items()}
    return [_plain(child) for child in node.items] if isinstance(node, SequenceNode) else node.value


_EXPORTS = re.compile(r"""^\s*(?:module\.exports|export default|exports\.apps|["']?apps["']?\s*:)""", re.MULTILINE)


def _matches_format(file: ForeignFile) -> bool:
    data = file.name.endswith((".js", ".cjs", ".mjs", ".json", ".yml", ".yaml"))
    return data and "script" in file.text and bool(_EXPORTS.search(file.text) or re.search(r'"apps"\s*:', file.text))


FORMAT = Format(
    name="PM2",
    files="an ecosystem file such as `ecosystem.config.js`, also as `.json` or `.yml`",
    named=("ecosystem.*", "pm2.*", "*.config.cjs", "process.json"),
    looks=_matches_format,
    read=read,
    keys=KEYS,
)
