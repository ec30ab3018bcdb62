"""Task deadlines that pass while the system process of a real platform is down."""

import time
from datetime import UTC, datetime

from headworks.host.boot_client_blocking import send_request
from headworks.host.boot_process import hello
from headworks.model.scheduling.triggers import Cron
from headworks.model.specs import FinishBy
from support.platform import Platform, running, task
from support.waiting import wait_for


def due_in(seconds: float) -> tuple[FinishBy, float]:
    at = int(time.time() + seconds)
    return FinishBy(Cron(expression=f"{datetime.fromtimestamp(at, UTC):%-S %-M %-H} * * *")), float(at)


def events(platform: Platform, name: str) -> list[str]:
    return [event["kind"] for event in platform.get(f"/v1/events?about=main/{name}")["events"]]


def test_only_unfinished_tasks_are_late() -> None:
    with running() as platform:
        due, at = due_in(6.0)
        platform.apply(
            task("quick", ["sleep", "1"], finish_by=due),
            task("slow", ["sleep", "1000"], finish_by=due),
            task("absent", ["true"], finish_by=due),
            task("paused", ["true"], finish_by=due),
        )
        platform.ask("pause", "main/paused")
        for name in ("quick", "slow"):
            platform.call("POST", "/v1/requests", {"verb": "run", "targets": [f"main/{name}"]})
            platform.until_found(f"main/{name}", "ready")
        send_request(platform.home, "system", action="stop")
        wait_for(lambda: time.time() > at + 1, "the time to pass")
        send_request(platform.home, "system", action="release")
        wait_for(lambda: (hello(platform.home) or {"system": {}})["system"].get("state") == "up", "the system process")

        wait_for(lambda: platform.instance("main/slow")["late"], "the verdict")
        platform.until_found("main/quick", "done")
        instances = {name: platform.instance(f"main/{name}") for name in ("quick", "slow", "absent")}
        assert (instances["quick"]["late"], instances["quick"]["ok"], "FinishMissed" in events(platform, "quick")) == (
            "",
            True,
            False,
        )
        assert "main/slow#1 is still running" in instances["slow"]["late"]
        assert "the task has not started" in instances["absent"]["late"]
        assert "the task is paused" in platform.instance("main/paused")["late"]
        assert any("is late" in message for message in platform.get("/v1/why/main/absent")["because"])
        assert [unit.partition(" ")[0] for unit in platform.get("/v1/platform")["unmet"]] == [
            "main/absent",
            "main/paused",
            "main/slow",
        ]

        assert platform.ask("run", "main/absent")["status"] == "done"
        assert wait_for(lambda: platform.instance("main/absent")["ok"], "it to be as wanted")
        assert {"FinishMissed", "FinishedLate"} <= set(events(platform, "absent"))
