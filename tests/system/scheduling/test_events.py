"""Events of the platform that start tasks, on a real platform."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from headworks.model.scheduling.triggers import After, Data
from headworks.model.specs import Restart
from support.platform import Platform, running, service, task
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

FAILED = Data(topic="events", where='value.kind in ["RunFailed", "GaveUp"]')


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as instance:
        yield instance


def records(diary: Path) -> list[Any]:
    """Return the input records of an alert task's runs."""
    return [json.loads(line) for line in diary.read_text().splitlines()] if diary.exists() else []


def test_a_failure_starts_the_alert_task_whose_own_failures_start_nothing(platform: Platform) -> None:
    diary = platform.home / "alerts"
    alert = ["/bin/sh", "-c", f'cat "$HEADWORKS_RECORDS" >> {diary}; exit 1']
    platform.apply(
        task("broken", ["/bin/sh", "-c", "echo no such table; exit 3"]),
        task("alert", alert, triggers=(FAILED,)),
        task("other-alert", ["/bin/sh", "-c", "exit 1"], triggers=(FAILED,)),
    )
    store = "/v1/store/app/main/armed/alert"
    wait_for(lambda: json.loads(platform.get(store))["watched"], "the trigger to know where it begins")
    for number in (1, 2):
        platform.ask("run", "main/broken")
        wait_for(lambda number=number: len(records(diary)) >= number, "the alert")
        platform.until_found("main/alert", "failed")
    platform.kill_system()
    platform.ask("run", "main/broken")
    wait_for(lambda: len(records(diary)) >= 3, "the alert after the death of the system process")
    received = [record["value"] for record in records(diary)]
    assert [record["data"]["run"] for record in received] == ["main/broken#1", "main/broken#2", "main/broken#3"]
    assert [record["data"]["code"] for record in received] == [3, 3, 3]
    assert [record["output"] for record in records(diary)] == [["no such table"]] * 3


def test_a_downstream_task_gets_upstream_results_in_retries_and_reruns_too(platform: Platform) -> None:
    diary = platform.home / "causes"
    report = ["/bin/sh", "-c", f'echo "$HEADWORKS_AFTER" >> {diary}.runs; cat "$HEADWORKS_RECORDS" >> {diary}; exit 1']
    platform.apply(
        task("load", ["/bin/sh", "-c", "echo begins; echo no such table >&2; exit 4"]),
        task("report", report, triggers=(After({"main/load": "failed"}),), retries=1, restart=Restart(backoff_s=0.1)),
    )
    platform.ask("run", "main/load")
    wait_for(lambda: len(records(diary)) >= 2, "the report and its retry")
    platform.until_found("main/report", "failed")
    platform.ask("run", "main/load")  # from now on only the history knows how the first run ended
    wait_for(lambda: len(records(diary)) >= 4, "the second report and its retry")
    platform.until_found("main/report", "failed")
    body = {"verb": "run", "targets": ["main/report"], "args": {"again": "main/report#2"}}
    status, answer = platform.call("POST", "/v1/requests", body)
    assert status == 202, answer
    received = wait_for(
        lambda: written if len(written := records(diary)) >= 5 else None, "the report that was run again"
    )
    assert [value["value"]["data"]["run"][-1] for value in received] == ["1", "1", "2", "2", "1"]
    assert Path(f"{diary}.runs").read_text().split()[-1] == "main/load#1"
    for value in received:
        event = value["value"]
        assert (event["kind"], event["about"]) == ("RunFailed", "main/load")
        assert (event["data"]["code"], event["data"]["signal"]) == (4, None)
        assert abs(event["at"] - received[0]["time"]) < 600 and value["topic"] == "events"
        assert value["output"] == ["begins", "no such table"]


def test_a_task_after_a_ready_service_receives_the_active_run(platform: Platform) -> None:
    diary = platform.home / "ready"
    seen = task(
        "seen", ["/bin/sh", "-c", f'cat "$HEADWORKS_RECORDS" >> {diary}'], triggers=(After({"main/db": "ready"}),)
    )
    platform.apply(service("db", ["/bin/sleep", "1000"]), seen)
    (record,) = wait_for(lambda: records(diary), "the task after the service")
    assert (record["value"]["kind"], record["value"]["about"]) == ("RunReady", "main/db")
    assert record["value"]["data"] == {"run": "main/db#1", "pid": platform.instance("main/db")["pid"]}
