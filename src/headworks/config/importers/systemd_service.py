"""Converts the settings of one systemd service, except its activation and dependencies.

systemd's defaults are made explicit where they differ: a service is not restarted without `Restart=`, and has 90
seconds to stop.

Read next: `systemd_units.py`.
"""

import os
import re
from collections.abc import Callable, Iterator
from pathlib import PurePath
from typing import Any

from headworks.config.building.build import DESCRIPTION_MAX
from headworks.config.importers.draft import Draft, home_of
from headworks.config.importers.exec_lines import ExecLine, command, exec_lines
from headworks.config.importers.unit_files import Directive, UnitFile, is_true, seconds, split_words
from headworks.config.reading.variables import escape
from headworks.foundation.durations import duration_text

START_LIMIT_BURST = "5"  # systemd's default
FOREVER = "365d"  # for `infinity`
DIRECTORIES = {  # directories that systemd creates for a service: (parent, environment variable)
    "RuntimeDirectory": ("/run", "RUNTIME_DIRECTORY"),
    "StateDirectory": ("/var/lib", "STATE_DIRECTORY"),
    "CacheDirectory": ("/var/cache", "CACHE_DIRECTORY"),
    "LogsDirectory": ("/var/log", "LOGS_DIRECTORY"),
    "ConfigurationDirectory": ("/etc", "CONFIGURATION_DIRECTORY"),
}
_LIMIT = re.compile(r"Limit([A-Z]+)")
_KILL = re.compile(r"(?:\S*/)?kill\s+(?:-s\s+|-)?(?:SIG)?(?P<signal>[A-Z][A-Z0-9]+|\d+)?\s*\$?\$\{?MAINPID\}?")
_NUMBERS = {"1": "HUP", "2": "INT", "3": "QUIT", "9": "KILL", "10": "USR1", "12": "USR2", "15": "TERM"}
_EXITS = {"SUCCESS": 0, "FAILURE": 1, "INVALIDARGUMENT": 2, "NOTIMPLEMENTED": 3, "NOPERMISSION": 4, "NOTINSTALLED": 5}


def settings(unit: UnitFile, draft: Draft, *, is_task: bool) -> dict[str, Any]:
    """Convert a service's directives to unit settings."""
    converter = _Service(unit, draft, is_task)
    parts: list[dict[str, Any]] = [{"description": escape(unit.text("Description"))[:DESCRIPTION_MAX]}]
    parts += [
        converter.command(),
        converter.identity(),
        converter.environment(),
        converter.limits(),
        converter.stop(),
        converter.exits(),
    ]
    parts.append(converter.task() if is_task else converter.service())
    return {key: value for part in parts for key, value in part.items() if value not in ("", [], {}, None)}


class _Service:
    """Converts a unit file, one group of settings per method."""

    def __init__(self, unit: UnitFile, draft: Draft, is_task: bool) -> None:
        self.unit, self.draft, self.is_task = unit, draft, is_task
        self.restart: dict[str, Any] = {}

    def command(self) -> dict[str, Any]:
        """The command, including any that run before it."""
        unit = self.unit
        lines = self._lines("ExecStart")
        if not lines and not unit.text("ExecStart"):
            hint = "add `ExecStart=`; if this file is a drop-in, import its service instead"
            self.draft.report.add(unit.location, f"{unit.name} has no command", hint)
        if not lines:
            return {}
        before = [line for line in self._lines("ExecStartPre") if not _runs_as_root(unit, line)]
        for line in (*before, *lines):
            if PurePath(line.words[0]).name == "systemctl":
                hint = (
                    "this command controls the old systemd unit; use `hw start NAME`, or give that service a "
                    "`calendar:`"
                )
                self.draft.to_check(line.location, "systemctl", hint)
            if line.is_privileged and unit.text("User"):
                self.draft.to_check(
                    line.location, line.prefixes, "systemd ran this command as root; it now runs as `user:`"
                )
        if self.is_task:
            lines += self._lines("ExecStartPost")
        if unit.text("Type") == "forking":
            return {"command": self._in_foreground(lines, before)}
        return {"command": command(lines, before=before, conditions=self._lines("ExecCondition"))}

    def _in_foreground(self, lines: list[ExecLine], before: list[ExecLine]) -> list[str]:
        """Start a forking daemon, followed by a foreground process that keeps the unit running."""
        file = self.unit.last("PIDFile")
        watched = "the daemon is tracked through its PID file" if file else "the daemon's exit is not detected"
        advice = "run it in the foreground if possible, with an option such as -F, -n or --no-daemon"
        self.draft.to_check(lines[0].location, "Type=forking", f"{watched}; {advice}")
        steps = [line.shell() for line in (*before, *lines)]
        if file:
            path = file.value if file.value.startswith("/") else f"/run/{file.value}"
            steps.append(f'exec tail --pid="$(cat {path})" -f /dev/null')
        else:
            steps.append("exec sleep infinity")
        return ["sh", "-c", escape(" && ".join(steps))]

    def identity(self) -> dict[str, Any]:
        """The user, working directory and process attributes."""
        unit = self.unit
        directory = escape(unit.text("WorkingDirectory").removeprefix("-"))
        user, mask, cpus = unit.text("User", "root"), unit.text("UMask"), unit.text("CPUAffinity")
        return {
            "directory": home_of(user) or f"/home/{user}" if directory == "~" else directory,
            "user": unit.text("User"),
            "group": unit.text("Group"),
            "umask": f"{int(mask, 8):03o}" if re.fullmatch("[0-7]+", mask) else "",
            "nice": int(nice) if re.fullmatch(r"-?\d+", nice := unit.text("Nice")) else None,
            "cpu_affinity": ",".join(cpus.replace(",", " ").split()),
        }

    def environment(self) -> dict[str, Any]:
        """The environment variables and environment files."""
        env: dict[str, str] = {}
        for directive in self.unit.all("Environment"):
            for word in self._words(directive):
                name, is_set, value = word.partition("=")
                if is_set:
                    env[name] = escape(value)
        for directive in self.unit.all("PassEnvironment"):
            env |= {name: f"${{env:{name}:-}}" for name in directive.value.split()}
        for name, (parent, variable) in DIRECTORIES.items():
            if directories := [word for directive in self.unit.all(name) for word in directive.value.split()]:
                env[variable] = ":".join(f"{parent}/{directory.partition(':')[0]}" for directory in directories)
        files: list[Any] = []
        for directive in self.unit.all("EnvironmentFile"):
            path = escape(directive.value.removeprefix("-"))
            if re.search(r"[*?\[]", path):
                self.draft.left_out(
                    directive.location, "EnvironmentFile", f"list the files that match `{path}` individually"
                )
            else:
                files.append(path if not directive.value.startswith("-") else {"path": path, "required": False})
        return {"env": env, "env_file": files[0] if len(files) == 1 else files}

    def limits(self) -> dict[str, Any]:
        """The resource limits."""
        limits: dict[str, Any] = {}
        for name in dict.fromkeys(
            directive.name for directive in self.unit.settings if _LIMIT.fullmatch(directive.name)
        ):
            parts = [_limit(part) for part in self.unit.text(name).split(":")]
            limits[name.removeprefix("Limit").lower()] = parts[0] if len(parts) == 1 else parts
        for name, (key, pattern, convert) in _CGROUP_LIMITS.items():
            if (directive := self.unit.last(name)) is None or directive.value in ("", "infinity"):
                continue
            if re.fullmatch(pattern, directive.value, re.ASCII):
                limits[key] = convert(directive.value)
            else:
                self.draft.left_out(directive.location, name, f"set `limits: {{{key}: …}}` to an absolute value")
        return {"limits": limits}

    def stop(self) -> dict[str, Any]:
        """The `stop:` settings."""
        unit = self.unit
        stop: dict[str, Any] = {}
        if (signal := unit.text("KillSignal").removeprefix("SIG")) not in ("", "TERM"):
            stop["signal"] = signal
        lines = self._lines("ExecStop")
        if lines and self.is_task:
            self.draft.left_out(lines[0].location, "ExecStop", "no stop command runs after a task exits or at shutdown")
            lines = []
        if len(lines) == 1 and (kill := _KILL.fullmatch(lines[0].shell().replace('"', ""))):
            if (signal := _signal(kill["signal"] or "TERM")) != "TERM":
                stop["signal"] = signal
        elif lines and unit.text("Type") == "forking" and not unit.text("PIDFile"):
            steps = " && ".join(line.shell() for line in lines)
            stop["command"] = ["sh", "-c", escape(f"{steps}; kill $MAINPID")]  # the main process is the `sleep`
        elif lines:
            stop["command"] = command(lines)
        if grace := unit.last("TimeoutStopSec") or unit.last("TimeoutSec"):
            stop["grace"] = self._timeout(grace)
        mode = unit.last("KillMode")
        if mode and mode.value in ("mixed", "process"):
            stop["to"] = "main"
        if mode and mode.value in ("process", "none"):
            self.draft.to_check(
                mode.location, f"KillMode={mode.value}", "all remaining processes are killed when a run ends"
            )
        return {"stop": stop}

    def exits(self) -> dict[str, Any]:
        """The additional exit statuses that count as success."""
        return {"success_exit": [code for code in self._codes("SuccessExitStatus") if code]}

    def service(self) -> dict[str, Any]:
        """The settings specific to services."""
        unit = self.unit
        kind = unit.text("Type", "simple")
        result: dict[str, Any] = {"restart": self._restart(unit.text("Restart", "no"))}
        start_timeout = unit.last("TimeoutStartSec") or unit.last("TimeoutSec")
        if kind.startswith("notify"):
            result["ready"] = {"notify": self._timeout(start_timeout) if start_timeout else "90s"}
        if (remains := unit.last("RemainAfterExit")) and is_true(remains.value):
            self.draft.left_out(remains.location, remains.name, "a service whose program has exited is not active")
        if watchdog := unit.last("WatchdogSec"):
            result["watchdog"] = "" if watchdog.value == "0" else self._duration(watchdog)
        reload = self._lines("ExecReload")
        if kind == "notify-reload":
            result["reload"] = unit.text("ReloadSignal", "HUP").removeprefix("SIG")
        elif reload and (kill := _KILL.fullmatch(reload[0].shell().replace('"', ""))):
            result["reload"] = _signal(kill["signal"] or "TERM")
            if reload[1:]:
                self.draft.left_out(reload[1].location, "ExecReload", "only the signal of the first line is sent")
        elif reload:
            self.draft.left_out(
                reload[0].location,
                "ExecReload",
                "only reloading by signal is supported, so `hw reload` restarts this service",
            )
        return result

    def _restart(self, policy: str) -> Any:
        """The `restart:` settings. A restart limit is set only if the unit specifies one."""
        restart: dict[str, Any] = {"policy": "never" if policy == "no" else policy}
        unit = self.unit
        if (wait := unit.last("RestartSec")) and policy != "no":
            restart |= self._backoff(wait)
        burst = unit.text("StartLimitBurst")
        span = unit.last("StartLimitIntervalSec") or unit.last("StartLimitInterval")
        burst = burst or (START_LIMIT_BURST if span else "")
        if burst.isdigit() and int(burst) and (span is None or self._duration(span) != duration_text(0)):
            restart |= {"intensity": f"{burst} in {self._duration(span) if span else '10s'}", "on_limit": "fail"}
        for name, key in (("RestartPreventExitStatus", "prevent"), ("RestartForceExitStatus", "force")):
            if codes := self._codes(name):
                restart[key] = codes
        return restart if len(restart) > 1 else restart["policy"]

    def task(self) -> dict[str, Any]:
        """The settings specific to tasks."""
        result: dict[str, Any] = {}
        limit = self.unit.last("RuntimeMaxSec") or self.unit.last("TimeoutStartSec") or self.unit.last("TimeoutSec")
        if limit and (timeout := self._timeout(limit)) != FOREVER:
            result["timeout"] = timeout
        policy = self.unit.last("Restart")
        if policy and policy.value != "no":
            result["retries"] = 5
            self.draft.to_check(policy.location, "Restart", "a failed task run is retried 5 times; see `retries:`")
            if wait := self.unit.last("RestartSec"):
                result["restart"] = self._backoff(wait)
        return result

    def _backoff(self, first: Directive) -> dict[str, Any]:
        """The restart backoff, which is constant unless the unit sets `RestartSteps` and `RestartMaxDelaySec`."""
        longest = self.unit.last("RestartMaxDelaySec")
        steps = self.unit.last("RestartSteps")
        if not (longest and steps) or steps.value == "0":
            return {"backoff": self._duration(first), "factor": 1}
        self.draft.to_check(steps.location, steps.name, "the delay doubles up to its maximum; see `restart.factor`")
        return {"backoff": self._duration(first), "backoff_max": self._duration(longest)}

    # -- values

    def _lines(self, name: str) -> list[ExecLine]:
        return exec_lines(self.unit.all(name), self.draft.report)

    def _words(self, directive: Directive) -> list[str]:
        try:
            return split_words(directive.value)
        except ValueError as error:
            self.draft.report.add(directive.location, str(error), "add the closing quote", width=len(directive.name))
            return []

    def _duration(self, directive: Directive) -> str:
        return span(directive, self.draft)

    def _timeout(self, directive: Directive) -> str:
        """Convert a timeout. In systemd, 0 disables it."""
        length = self._duration(directive)
        return FOREVER if length == duration_text(0) else length

    def _codes(self, name: str) -> list[int]:
        return [
            code
            for directive in self.unit.all(name)
            for word in directive.value.split()
            for code in self._code(word, directive)
        ]

    def _code(self, word: str, directive: Directive) -> Iterator[int]:
        number = int(word) if word.isdigit() else _EXITS.get(word, getattr(os, f"EX_{word}", None))
        if number is None:
            self.draft.left_out(
                directive.location, directive.name, f"only exit statuses are supported, not signals such as `{word}`"
            )
        else:
            yield number


def preparations(unit: UnitFile, draft: Draft) -> list[ExecLine]:
    """The setup that systemd performs as root before it starts a service: creating directories, privileged commands."""
    user, group = unit.text("User"), unit.text("Group")
    owner = [*(["-o", user] if user else []), *(["-g", group] if group else [])]
    directories = [
        f"{parent}/{word.partition(':')[0]}"
        for key, (parent, _) in DIRECTORIES.items()
        for directive in unit.all(key)
        for word in directive.value.split()
    ]
    steps = [ExecLine("", ("install", "-d", *owner, *directories), unit.location)] if directories else []
    for line in exec_lines(unit.all("ExecStartPre"), draft.report):
        if _runs_as_root(unit, line):
            steps.append(line)
            hint = "runs as root once when the platform starts, not before each start of the unit"
            draft.to_check(line.location, "ExecStartPre", hint)
    return steps


def _runs_as_root(unit: UnitFile, line: ExecLine) -> bool:
    return bool(unit.text("User")) and (line.is_privileged or wants(unit, "PermissionsStartOnly"))


def span(directive: Directive, draft: Draft) -> str:
    """Convert a systemd time span to a Headworks duration."""
    try:
        length = seconds(directive.value)
    except ValueError as error:
        draft.report.add(
            directive.location, str(error), "use a value such as 90, 5min or 1h 30min", width=len(directive.name)
        )
        return "1s"
    return FOREVER if length is None else duration_text(length)


def wants(unit: UnitFile, name: str) -> bool:
    """Read a boolean directive that defaults to false."""
    return is_true(unit.text(name))


def _signal(name: str) -> str:
    return _NUMBERS.get(name, name)


def _limit(text: str) -> str:
    if text == "infinity":
        return "unlimited"
    return f"{text}iB" if re.fullmatch(r"\d+[KMGT]", text) else text


_CGROUP_LIMITS: dict[str, tuple[str, str, Callable[[str], object]]] = {
    "MemoryMax": ("memory", r"\d{1,15}[KMGT]?", lambda text: f"{text}B" if text.isdigit() else _limit(text)),
    "CPUQuota": ("cpus", r"\d{1,6}(\.\d+)?%", lambda text: float(text[:-1]) / 100),
    "TasksMax": ("pids", r"\d{1,7}", int),
}
