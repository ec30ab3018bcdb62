"""The corrections that error messages suggest are valid, and have the intended effect."""

import re
import subprocess
from pathlib import Path

import pytest

from headworks.config import Checks, ConfigError, Loaded, load
from headworks.config.reading.diagnostics import Diagnostic

LINES = [
    "printf '<%s>' a b",
    """printf '<%s>' "time, value" '' "it's" 'say "hi"'""",
    "printf '<%s>' - null ~ true a:b -x --k=v 'a: b' '#5' 1.10",
    "printf '<%s>' $((1 + 2)) && echo done",
    "A=1 sh -c 'echo $A'",
    "cd / && pwd",
    "echo a # not this",
    "echo b | tr b c > /dev/stdout",
    "exit 0",
    r"printf 'a\tb'",
]


def _loaded(folder: Path, text: str) -> Loaded:
    path = folder / "platform.yaml"
    path.write_text(f"platform: p\n{text}\n", encoding="utf-8")
    return load(path, checks=Checks(environment={}))


def _mistake(folder: Path, text: str) -> Diagnostic:
    with pytest.raises(ConfigError) as error:
        _loaded(folder, text)
    assert len(error.value.errors) == 1
    return error.value.errors[0]


@pytest.mark.parametrize("line", LINES)
def test_the_suggested_argument_list_equals_the_command_line(tmp_path: Path, line: str) -> None:
    indented = f"tasks:\n  a:\n    command: |\n      {line}"
    hint = _mistake(tmp_path, indented).hint
    command = _loaded(tmp_path, f"tasks:\n  a:\n    command: {hint}").spec.units["main/a"].command
    actual = subprocess.run(command, capture_output=True, check=True).stdout
    assert actual == subprocess.run(["sh", "-c", line], capture_output=True, check=True).stdout


def test_a_multiline_command_stays_one_command(tmp_path: Path) -> None:
    hint = _mistake(tmp_path, "tasks:\n  a:\n    command: |\n      echo a\n      echo b").hint
    command = _loaded(tmp_path, f"tasks:\n  a:\n    command: {hint}").spec.units["main/a"].command
    assert subprocess.run(command, capture_output=True, check=True).stdout == b"a\nb\n"


# kind of unit, other tools' syntax, our equivalent
KEYS = [
    ("service", "environment: {A: 1, B: x y}", "env: {A: 1, B: x y}"),
    ("service", 'environment: [A=1, "B=x=y"]', "env: {A: 1, B: x=y}"),
    ("service", "working_dir: /tmp", "directory: /tmp"),
    ("task", "cwd: /tmp", "directory: /tmp"),
    ("task", "WorkingDirectory: /tmp", "directory: /tmp"),
    ("task", 'schedule: "*/5 * * * *"', 'trigger: {cron: "*/5 * * * *"}'),
    ("task", "cron: 0 9 * * Mon-Fri", "trigger: {cron: 0 9 * * Mon-Fri}"),
    ("task", "every: 10m", "trigger: {every: 10m}"),
    ("task", "calendar: {start: 6:30}", "trigger: {calendar: {start: 6:30}}"),
    ("task", "max_retries: 3", "retries: 3"),
    ("service", "replicas: 3", "instances: 3"),
    ("service", "numprocs: 2", "instances: 2"),
    ("service", "stop_signal: SIGINT", "stop: {signal: INT}"),
    ("service", "stopwaitsecs: 20", "stop: {grace: 20s}"),
    ("service", "kill_timeout: 1600", "stop: {grace: 1600ms}"),
    ("service", "stop_grace_period: 1m30s", "stop: {grace: 90s}"),
    ("service", "autorestart: unexpected", "restart: on-failure"),
    ("service", "autorestart: false", "restart: never"),
    ("service", "restart_policy: {condition: on-failure}", "restart: on-failure"),
    ("service", "autostart: false", "trigger: manual"),
    ("service", "startsecs: 5", "ready: {alive: 5s}"),
    ("service", "startretries: 5", "restart: {intensity: 5 in 5m}"),
    ("service", "RestartSec: 5", "restart: {backoff: 5s}"),
    ("service", "redirect_stderr: true", "stderr: merge"),
    ("service", "ulimits: {nofile: 1024}", "limits: {nofile: 1024}"),
    ("service", "tags: {team: a}", "labels: {team: a}"),
    ("service", "cpuset_cpus: 0", "cpu_affinity: 0"),
    ("service", "timezone: Europe/Paris", "zone: Europe/Paris"),
    ("service", "env: [A=1, B=2]", "env: {A: 1, B: 2}"),
    ("service", "stop: 10s", "stop: {grace: 10s}"),
    ("service", "stop: SIGINT", "stop: {signal: INT}"),
    ("service", "ready: 5s", "ready: {alive: 5s}"),
    ("service", "ready: 8080", "ready: {tcp: 8080}"),
    ("service", "health: http://localhost:80/", "health: {http: http://localhost:80/}"),
    ("service", "logs: 10MB", "logs: {keep: 10MB}"),
    ("task", "trigger: 0 5 * * *", 'trigger: {cron: "0 5 * * *"}'),
    ("task", "trigger: every 5 minutes", "trigger: {every: 5m}"),
    (
        "service",
        'healthcheck: {test: ["CMD", "curl", "-f", "http://x"], interval: 30s, timeout: 3s, retries: 4}',
        'health: {exec: [curl, -f, "http://x"], every: 30s, timeout: 3s, failures: 4}',
    ),
    (
        "service",
        'healthcheck: {test: ["CMD-SHELL", "curl -f http://x || exit 1"], start_period: 9s}',
        'health: {exec: [sh, -c, "curl -f http://x || exit 1"]}',
    ),
]


@pytest.mark.parametrize(("kind", "wrong", "meant"), KEYS, ids=[wrong for _, wrong, _ in KEYS])
def test_a_key_of_another_tool_is_translated_with_its_value(tmp_path: Path, kind: str, wrong: str, meant: str) -> None:
    unit = f"{kind}s:\n  a:\n    command: [sh]\n    "
    mistake = _mistake(tmp_path, unit + wrong)
    match = re.fullmatch("write `(.*)`", mistake.hint)
    assert match is not None, mistake.hint
    actual, expected = (_loaded(tmp_path, unit + text).spec.units for text in (match[1], meant))
    assert actual == expected


@pytest.mark.parametrize("key", ["pre_start", "ExecStartPre"])
def test_a_pre_start_command_is_translated_to_a_task(tmp_path: Path, key: str) -> None:
    hint = _mistake(tmp_path, f"services: {{a: {{command: [sh], {key}: ./prepare}}}}").hint
    assert hint == "declare a task and depend on it: `depends_on: {prepare: succeeded}`"


@pytest.mark.parametrize(
    ("wrong", "meant"),
    [("restart: unless-stopped", "always"), ("restart: no", "never"), ("restart: on-failure:5", "on-failure")],
)
def test_a_value_of_another_tool_is_translated(tmp_path: Path, wrong: str, meant: str) -> None:
    hint = _mistake(tmp_path, f"services: {{a: {{command: [sh], {wrong}}}}}").hint
    assert hint.splitlines()[0] == f"did you mean `{meant}`?"


# a line of `env:`, the error, the intended value
VALUES = [
    ("A: #ff0000", "#ff0000"),
    ("A: at 10: start", "at 10: start"),
    ("A: 'it's'", "it's"),
    ("A: @home", "@home"),
    ("A: *.csv", "*.csv"),
    ("A: `date`", "`date`"),
    (r'A: "C:\Users\x y"', r"C:\Users\x y"),
    ("{A: at 10: start}", "at 10: start"),
    ("{A: order #5}", "order #5"),
    ("{A: 'it's'}", "it's"),
]


@pytest.mark.parametrize(("line", "meant"), VALUES, ids=[line for line, _ in VALUES])
def test_a_value_that_needs_quotes_is_shown_with_them(tmp_path: Path, line: str, meant: str) -> None:
    unit = "tasks:\n  a:\n    command: [sh]\n    env:\n      "
    hint = _mistake(tmp_path, unit + line).hint.splitlines()[0]
    written = re.search("""(?:write|as in) (["'].*["'])$""", hint)
    assert written is not None, hint
    assert _loaded(tmp_path, f"{unit}A: {written[1]}").spec.units["main/a"].env == {"A": meant}


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ('{\n "tasks": {\n  "a": {"command": ["x"]}\n  "b": {"command": ["x"]}\n }\n}', 4, "missing comma"),
        ('{\n "version": 1\n "tasks": {}\n}', 3, "missing comma"),
        ("tasks:\n  a: {command: [x}", 3, "expected `]`, got `}`"),
        ("tasks:\n  a:\n    command: [x\n    nice: 1", 4, "this list is not closed"),
        ("zone:UTC\ntasks:", 2, "missing space after `:`"),
        ("zone: UTC\n  tasks:", 3, "the indentation does not match the preceding lines"),
        ("tasks:\n    a: {command: [x]}\n  b: {command: [x]}", 4, "the indentation does not match the preceding lines"),
        ("// platform\nzone: UTC", 2, "invalid comment syntax"),
        ("zone\nvars: {}", 2, "missing `:` on this line"),
        ("tasks:\n\ta: 1", 3, "unexpected tab"),
    ],
)
def test_a_syntax_error_reports_its_location(tmp_path: Path, text: str, line: int, message: str) -> None:
    path = tmp_path / "platform.yaml"
    path.write_text(text if text.startswith("{") else f"platform: p\n{text}", encoding="utf-8")
    with pytest.raises(ConfigError) as error:
        load(path)
    (mistake,) = error.value.errors
    assert (mistake.line, mistake.message) == (line if not text.startswith("{") else line - 1, message)
