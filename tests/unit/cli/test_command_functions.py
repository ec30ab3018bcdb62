"""Small pure parts of single commands."""

import base64
import os
from datetime import datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from headworks.cli.commands.status import _unmet, _violations
from headworks.cli.commands.up import instance_summary
from headworks.cli.context import CliContext, format_response
from headworks.cli.progress import Progress, pending
from headworks.cli.readiness import WaitForFailing, verdict
from headworks.cli.text import Display
from headworks.cli.topics.tables import list_view
from headworks.errors import Refused
from headworks.foundation.redact import MARK, Redactor
from headworks.host.output.levels import LevelPattern
from headworks.host.systemd import units_directory
from headworks.operations.machine.systemd_service import next_steps, quote_argument, unit_file, unit_name
from headworks.operations.times import instant

NOW = datetime(2026, 5, 4, 12, 0).timestamp()


@pytest.mark.parametrize(
    ("text", "at"),
    [
        ("10m", NOW - 600),
        ("2h30m", NOW - 9000),
        ("1 d", NOW - 86400),
        ("08:15", datetime(2026, 5, 4, 8, 15).timestamp()),
        ("2026-05-01 08:00", datetime(2026, 5, 1, 8).timestamp()),
        ("2026-05-01", datetime(2026, 5, 1).timestamp()),
    ],
)
def test_time_arguments_are_parsed(text: str, at: float) -> None:
    assert instant(text, NOW) == at


@pytest.mark.parametrize("text", ["", "last week", "10x", "m", "25:00"])
def test_invalid_time_arguments_are_refused(text: str) -> None:
    with pytest.raises(Refused, match="as a time"):
        instant(text, NOW)


def unit(kind: str, wanted: str, found: str) -> dict[str, Any]:
    identity = {"app": "main", "name": f"{kind}-{found}", "instance": None}
    return identity | {"kind": kind, "wanted": wanted, "found": found, "on_start": True}


def test_up_distinguishes_pending_from_failed_units() -> None:
    """With `--wait`, starting units are pending, deliberately stopped units pass, and failures are reported at once."""
    units = [
        unit("service", "up", "ready"),
        unit("service", "up", "starting"),
        unit("service", "down", "inactive"),
        unit("service", "up", "done"),
        unit("service", "up", "retrying"),
        unit("service", "held", "inactive"),
        unit("task", "down", "done"),
        unit("task", "up", "ready"),
        unit("task", "down", "failed"),
        unit("service", "up", "backoff"),
        unit("task", "up", "waiting"),
    ]
    moving, bad = verdict(units)
    assert [entry["name"] for entry in moving] == ["service-starting", "task-ready", "service-backoff", "task-waiting"]
    assert [entry["name"] for entry in bad] == ["service-retrying", "task-failed"]


def test_up_does_not_wait_for_other_tasks() -> None:
    """A schedule's task may wait for its retry, and a manual one may have failed yesterday."""
    others = [{**unit("task", "up", state), "on_start": False} for state in ("backoff", "failed", "ready", "skipped")]
    assert verdict([*others, unit("service", "down", "failed")]) == ([], [])
    moving, bad = verdict([{**entry, "on_start": True} for entry in others])
    assert [entry["found"] for entry in moving] == ["backoff", "ready"]
    assert [entry["found"] for entry in bad] == ["failed", "skipped"]


def test_up_gives_up_on_a_service_that_fails_for_a_while() -> None:
    """A few early failures are normal, since a dependency may start later."""
    slow = {**unit("service", "up", "starting"), "failures": 3}
    patience = WaitForFailing()
    assert patience.failing([slow], 100.0) == set()
    assert patience.failing([{**slow, "failures": 2}], 200.0) == set()
    assert patience.failing([slow], 200.0) == {"main/service-starting"}
    assert patience.failing([{**slow, "found": "ready"}], 201.0) == set()
    assert patience.failing([slow], 202.0) == set(), "it was ready meanwhile"


def test_up_does_not_wait_for_dependents_of_a_failed_unit() -> None:
    bad, waiting, slow = (unit("service", "up", state) for state in ("retrying", "waiting", "starting"))
    patience = WaitForFailing()
    assert patience.is_over([waiting], [bad], [], 100.0)
    assert not patience.is_over([waiting], [], [], 100.0)
    assert not patience.is_over([waiting, slow], [bad], [], 100.0)
    assert patience.is_over([waiting, slow], [bad], [], 140.0)


def test_a_long_wait_prints_its_reason(capsys: pytest.CaptureFixture[str]) -> None:
    progress = Progress(CliContext(), ())
    progress._began -= 60
    for _ in range(3):
        progress.update([{**unit("service", "up", "waiting"), "reason": "needs db ready"}])
    assert capsys.readouterr().err.splitlines() == [
        "service-waiting: waiting",
        "service-waiting is waiting: needs db ready",
    ]


def test_log_lines_are_filtered_by_level() -> None:
    least = LevelPattern("warning", None)
    lines = [b"INFO ok", b"12:00 [WARN] hot", b"error: gone", b"terror", b"level=fatal", b"plain"]
    lines += [b"\x1b[31mERROR\x1b[0m in colour", b"\x1b[32m INFO\x1b[0m no error", b"[\x1b[1;33mWARN\x1b[m\x1b[K] slow"]
    assert [line for line in lines if least.search(line)] == [*lines[1:3], lines[4], lines[6], lines[8]]


def test_a_known_secret_is_redacted_in_every_encoding() -> None:
    secret = "s3cr3t/with+signs&ä\nsecond-line"
    redact = Redactor([secret])
    first, second = secret.splitlines()
    for text in (
        first,
        second,
        quote(first, safe=""),
        base64.b64encode(f"user:{first}".encode()).decode(),
        first.encode().hex(),
    ):
        redacted = redact(f"before {text} after")
        assert first[:12] not in redacted and MARK in redacted, redacted


@pytest.mark.parametrize(
    ("text", "gone"),
    [
        ("DB_PASSWORD=hunter22 x", "hunter22"),
        ('{"api_key": "abcdef"}', "abcdef"),
        ("Authorization: Bearer eyJhbGciOi", "eyJhbGciOi"),
        ("postgresql://app:pa55@db/x", "pa55"),
        ("-----BEGIN RSA PRIVATE KEY-----\nMIIE\n-----END", "MIIE"),
        ("HEADWORKS_TOKEN=0123abcd", "0123abcd"),
    ],
)
def test_likely_secrets_are_redacted(text: str, gone: str) -> None:
    assert gone not in Redactor([])(text)


def test_ordinary_text_is_not_redacted() -> None:
    text = "the poller read 12 values from http://127.0.0.1:8080/a?b=c"
    assert Redactor(["x"])(text) == text


def test_the_service_file_keeps_children_alive() -> None:
    """Units must survive a crash of boot. Sandboxing is off, because every child would inherit it."""
    lines = unit_file("plant", ["/usr/bin/python3", "/var/lib/my home/hwboot"], root=True).splitlines()
    for line in (
        "Type=notify",
        "KillMode=process",
        "Delegate=yes",
        "Restart=always",
        "OOMPolicy=continue",
        "StartLimitIntervalSec=0",
    ):
        assert line in lines
    assert 'ExecStart=/usr/bin/python3 "/var/lib/my home/hwboot"' in lines
    sandbox = (
        "Private",
        "Protect",
        "Restrict",
        "NoNewPrivileges",
        "ReadOnly",
        "Inaccessible",
        "SystemCall",
        "Capability",
        "Memory",
        "Tasks",
        "Limit",
    )
    assert [line for line in lines if line.startswith(sandbox)] == ["TasksMax=infinity"], "it takes a limit away"


def test_status_omits_traceback_caret_lines() -> None:
    """Python prints them below source lines."""
    lines = ["settings = open(path)", "           ^^^^^^^^^^", "FileNotFoundError: a.json", ""]
    answer = {"unmet": ["main/a is failed: exit 1"], "output": [{"instance": "main/a", "lines": lines}]}
    shown = _unmet(answer, Display(0.0, 80, False))
    assert [line.strip() for line in shown[2:]] == ["settings = open(path)", "FileNotFoundError: a.json"]


def test_names_and_arguments_are_escaped_for_systemd() -> None:
    assert [unit_name("plant 7"), unit_name("headworks")] == ["headworks-plant-7", "headworks"]
    assert quote_argument('50% of "$HOME"') == '"50%% of \\"$$HOME\\""'


def test_a_user_service_uses_the_systemd_user_instance(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = unit_file("plant", ["/usr/bin/python3"], root=False).splitlines()
    assert "WantedBy=default.target" in lines and not any(line.startswith("After=") for line in lines)
    monkeypatch.setattr(os, "geteuid", lambda: 4711)
    monkeypatch.setenv("XDG_CONFIG_HOME", "/srv/config")
    assert units_directory() == Path("/srv/config/systemd/user")


def test_the_commands_after_an_installation_name_the_platform(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("HEADWORKS_HOME", raising=False)
    monkeypatch.setenv("USER", "plc")
    monkeypatch.setenv("LOGNAME", "plc")
    after_su = "XDG_RUNTIME_DIR=/run/user/4711 systemctl --user"
    for uid, systemctl, steps in ((0, "systemctl", 1), (4711, after_su, 2)):
        monkeypatch.setattr(os, "geteuid", lambda uid=uid: uid)
        printed = list(next_steps(Path("/var/lib/plant"), "headworks-plant.service"))
        assert printed[0].endswith(f": hw --home /var/lib/plant down; {systemctl} start headworks-plant.service")
        assert len(printed) == steps
    assert printed[1].endswith("sudo loginctl enable-linger plc")


def test_responses_are_formatted_as_json_and_jsonl() -> None:
    answer = {"schema": "x/1", "units": [{"a": 1}, {"a": "ä"}]}
    assert format_response(answer, "json") == ['{"schema": "x/1", "units": [{"a": 1}, {"a": "ä"}]}']
    assert format_response(answer, "jsonl") == ['{"a": 1}', '{"a": "ä"}']
    assert format_response(answer, "yaml") == ["schema: x/1", "units:", "- a: 1", "- a: ä"]


def test_a_pending_instance_reports_its_reason() -> None:
    """The run's own status takes precedence over the reason for its state."""
    because = [
        "main/web.1 is starting: started: platform start",
        "main/web.1#2 says: not ready yet: `false` ended with exit 1\nand more",
    ]
    why = {"instance": "main/web.1", "found": "starting", "because": because}
    assert pending(why) == "web.1 is starting: not ready yet: `false` ended with exit 1\\nand more"
    why["because"] = ["main/web.1 is starting: main/db is not ready", "main/db is starting", "main/db#1 says: loading"]
    assert pending(why) == "web.1 is starting: db is not ready"
    task = {"instance": "main/load", "found": "ready", "because": ["main/load is ready: ready: it runs"]}
    assert pending(task) == "load is ready: it runs"


def test_the_summary_counts_stopped_services_separately() -> None:
    """Stopped and held services are counted separately; idle tasks are not."""
    units = [unit("service", "up", "starting"), unit("service", "up", "ready"), unit("task", "down", "inactive")]
    assert instance_summary({"units": units}) == "3 instances"
    units += [unit("service", "down", "inactive"), unit("service", "held", "inactive")]
    assert instance_summary({"units": units}) == "3 instances, 2 stopped"


def test_internal_topics_are_listed_only_on_request_or_if_damaged() -> None:
    names = {"orders": "", "events": "", "runtime.boot.data": "damaged", "runtime.system.data": ""}
    topics = [
        {"name": name, "partitions": 1, "records": 2, "declared": False, "fault": fault}
        for name, fault in names.items()
    ]
    lines = list_view({"topics": topics}, Display(0.0), all_of_them=False)
    assert [line.split()[0] for line in lines] == ["TOPIC", "orders", "runtime.boot.data", "2"]
    assert lines[-1].startswith("2 internal topics hidden")
    assert len(list_view({"topics": topics}, Display(0.0))) == 5


def test_status_does_not_present_a_partial_count_of_violations_as_exact() -> None:
    def count(*ids: str) -> str:
        return _violations([{"id": id, "kind": id.partition(":")[0]} for id in ids])

    assert count("device:pump") == ""
    assert count("rule:hot:a", "rule:hot:", "device:pump") == "2 rule violations"
    assert count("rule:hot:a", "rule:hot:+") == "at least 2 rule violations"
    assert count(*(f"rule:hot{n}:a" for n in range(1000))) == "at least 1000 rule violations"
