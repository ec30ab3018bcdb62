"""Raising the `version` of a running platform or app, and plans that cannot be applied."""

import json
import time
from pathlib import Path
from typing import Any

import pytest

from headworks.client import Client
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.released_site import released_site
from support.stages import consume
from support.waiting import wait_for

STAGES = """
topics: {counts: {}, rates: {}}
stages:
  rate:
    from: counts
    to: rates
    sql: select scrap / total as rate, coalesce(last_output.seen, 0) + 1 as seen from records
  copy: {from: counts, to: copies}
"""
WINDOW_AND_RULE = """
topics: {counts: {}, rates: {}}
stages:
  hourly: {from: counts, to: rates, window: 1h, late: 0s, sql: select sum(scrap) / sum(total) as rate from records}
alerts:
  rules: {scrap: {topic: counts, when: 100 * scrap / total > 5}}
"""
JOB = "tasks: {job: {command: ['true']}}\n"


def write(here: Site, version: int, text: str) -> None:
    (here.folder / "platform.yaml").write_text(f"version: {version}\nplatform: test\n{text}")


def write_app(here: Site, version: int, text: str) -> None:
    (here.folder / "shop").mkdir(exist_ok=True)
    (here.folder / "shop/app.yaml").write_text(f"version: {version}\napp: shop\n{text}")


def rates_after_a_record(here: Site, count: int) -> list[Any]:
    here.hw("topic", "produce", "counts", "--key", "press", '{"scrap": 7, "total": 100}').good()

    def rates() -> list[Any]:
        lines = here.hw("topic", "tail", "rates", "--raw").good().out.splitlines()
        return list(map(json.loads, lines)) if len(lines) >= count else []

    return wait_for(rates, f"{count} results")


def test_raising_the_version_restarts_only_affected_stages_and_keeps_their_state() -> None:
    with site() as here:
        here.up(STAGES)
        assert rates_after_a_record(here, 1) == [{"rate": 0, "seen": 1}]
        before = here.units()
        write(here, 2, STAGES)
        assert "rate: `/` keeps the remainder" in here.hw("apply", "--wait").good().out
        assert rates_after_a_record(here, 2) == [{"rate": 0, "seen": 1}, {"rate": 0.07, "seen": 2}]
        restarted = [name for name, unit in here.units().items() if unit["run"] != before[name]["run"]]
        assert restarted == ["rate"]


def test_raising_the_version_keeps_open_windows_and_alarms() -> None:
    def produce(scrap: int, time_s: float) -> None:
        with connect(address) as client:
            value = json.dumps({"scrap": scrap, "total": 100}).encode()
            client.producer().append("counts", [Record(b"press", value, (), round(time_s * 1000))])

    def alarms() -> list[Any]:
        return [alert for alert in Client(here.home).call("GET", "/v1/alerts")["alerts"] if alert["rule"]]

    last_hour_s = (time.time() // 3600 - 1) * 3600  # only a later record closes its window
    with site() as here:
        here.up(WINDOW_AND_RULE)
        address = here.hw("status", "--json").json["bootstrap"]
        produce(7, last_hour_s)
        (alarm,) = wait_for(alarms, "the alarm")
        write(here, 2, WINDOW_AND_RULE)
        here.hw("apply", "--wait").good()
        produce(9, last_hour_s + 1)
        produce(9, time.time())
        ((_, day),) = wait_for(lambda: consume(address, "rates"), "the result of the window")
        assert json.loads(day.value or b"")["rate"] == 0.08
        assert [(alert["about"], alert["raised_at"]) for alert in alarms()] == [(alarm["about"], alarm["raised_at"])]


def test_only_version_2_fails_a_plan_that_cannot_be_applied() -> None:
    with site(in_process=True) as here:
        here.up(JOB)
        write_app(here, 1, "topics: {orders: {}}\n" + JOB)
        here.hw("deploy", "shop").good()

        write(here, 1, "topics: {orders: {}}\n")
        planned = here.hw("plan").good()
        assert "this plan cannot be applied, because" in planned.out and "hw apply" not in planned.out
        assert "with `version: 2`, this command would fail with status 2" in planned.err
        assert here.hw("plan", "--detailed-exitcode").code == 10

        write(here, 2, "topics: {orders: {}}\n")
        assert here.hw("plan").code == here.hw("plan", "--detailed-exitcode").code == here.hw("apply").code == 2
        planned = here.hw("plan", "--json")
        assert (planned.code, planned.json["obstacle"]["code"]) == (2, "two_sources")

        write(here, 2, JOB)
        assert here.hw("plan", "--json").good().json["obstacle"] is None


def test_a_deployment_plan_follows_the_version_of_the_app() -> None:
    stage = "stages: {%s: {from: counts, to: rates, sql: select a / b as c from records, trigger: manual}}\n"
    with site(in_process=True) as here:
        here.up("topics: {counts: {}}\n")
        write_app(here, 1, stage % "rate")
        here.hw("deploy", "shop").good()

        write_app(here, 1, stage % "renamed")
        assert "would fail with status 2" in here.hw("deploy", "shop", "--plan").good().err
        write_app(here, 2, stage % "renamed")
        planned = here.hw("deploy", "shop", "--plan")
        assert planned.code == here.hw("deploy", "shop").code == 2 and "set `formerly: rate`" in planned.out

        write_app(here, 2, stage % "rate")
        assert "apps.shop.version: 1 → 2\n    shop/rate: `/` keeps" in here.hw("deploy", "shop", "--plan").good().out
        assert "shop/rate: `/` keeps" in here.hw("deploy", "shop").good().err
        assert "shop/rate: `/` truncates" in here.hw("rollback", "shop", "--plan").good().out


@pytest.mark.slow
def test_an_older_platform_is_not_sent_version_2(tmp_path: Path) -> None:
    with released_site("0.4.0", "c3be34bd", tmp_path) as here, site() as present:
        here.up(JOB)
        older_program, here.program = here.program, present.program
        here.write(JOB.replace("job", "other"))
        assert here.hw("plan", "--json").good().json["obstacle"] is None
        write(here, 2, JOB)
        write_app(here, 2, JOB)
        for command in ("plan", "apply", "up .", "deploy shop --plan", "deploy shop"):
            refused = here.hw(*command.split())
            assert refused.code == 2 and "a version of Headworks before 0.5.0" in refused.err, command
        here.program = older_program
        assert here.hw("validate").code == 2
