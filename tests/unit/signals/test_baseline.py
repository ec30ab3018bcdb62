"""Whether a source still delivers after a deployment, from a stage's feed to the result, in simulated time."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.model.events import SourcesChecked, UpgradeControlled
from headworks.model.releases.releases import SourceCheck
from headworks.model.signals.device_readings import DeviceFault, SourceStatus
from headworks.model.specs import Ready
from headworks.operations.releases.rollout import WARNING_S_MAX, TimeLimit
from headworks.signals.baseline import WAIT_S, Comparison, Shortfall, baseline_of
from headworks.signals.table import DeviceTable
from headworks.stage.signals.feed import DeviceFeed
from headworks.streams.log.record_batch import Record
from headworks.system.runs.source_checks import STARTING_S, result_of
from support.release_clock import Clock
from support.releases import deploy, release, service

STAGE = "field/pumps"
POLLED = SourceStatus(is_list=True, is_exhaustive=True, every_s=2)
PUSHED = SourceStatus()
DEAD = DeviceFault("no response", is_unreachable=True)


class Source:
    """A stage that a deployment restarts."""

    def __init__(self, status: SourceStatus = POLLED) -> None:
        self.status = status
        self.now_s = 1000.0
        self.table = DeviceTable(Path("unused"), lambda _: "", lambda: self.now_s)
        self.start("run-1")

    def start(self, run: str, kind: str = "modbus") -> None:
        self.run = run
        self.feed = DeviceFeed("readings", kind, {}, lambda: self.now_s)
        self.confirmed = 0

    def report(self, good: str = "", dead: str = "", *, after_s: float = 2, **status: object) -> None:
        """Each letter is a device."""
        self.now_s += after_s
        count = len(good + dead) if self.status.is_exhaustive else 0
        self.feed.observe(replace(self.status, faults=dict.fromkeys(dead, DEAD), device_count=count, **status))
        values = {key: {"bar": 2.5} for key in good} | {key: {"bar": None, "quality": "bad"} for key in dead}
        self.feed.add([Record(key.encode(), json.dumps(value).encode()) for key, value in values.items()])
        self.confirmed = self.table.update(STAGE, self.feed.update_after(self.confirmed))

    def deploy(self, kind: str = "modbus") -> None:
        baseline = baseline_of(self.table.stages[STAGE], "", self.run, self.now_s)
        assert baseline is not None
        self.comparison = Comparison(baseline)
        self.now_s += 1
        self.start("run-2", kind)

    def shortfall(self) -> str:
        shortfall = self.comparison.shortfall(self.table.stages[STAGE], "", self.run, self.now_s)
        return shortfall.kind if shortfall else ""


@pytest.mark.parametrize(
    ("good", "dead", "expected"),
    [
        ("abc", "", ""),
        ("ab", "c", ""),  # it was already failing
        ("ab", "cd", ""),  # a new device
        ("a", "c", ""),  # a removed device
        ("", "c", ""),  # only the failing device remains
        ("a", "bc", "lost"),
        ("", "abc", "lost"),
        ("", "xy", "lost"),  # renamed
        ("", "", "lost"),  # every record is a dead letter
    ],
)
def test_only_devices_that_worked_before_can_be_lost(good: str, dead: str, expected: str) -> None:
    source = Source()
    source.report("ab", "c")
    source.deploy()
    assert source.shortfall() == "starting"  # the table still has the previous run's readings
    source.report(good, dead)
    assert source.shortfall() == expected


def test_a_source_without_good_readings_has_no_baseline() -> None:
    source = Source()
    source.report("ab")
    source.report("", "ab")
    assert baseline_of(source.table.stages[STAGE], "", source.run, source.now_s) is None


def test_devices_that_fail_in_turn_are_not_lost() -> None:
    source = Source()
    source.report("ab")
    source.deploy()
    source.report("a", "b")
    assert source.shortfall() == "lost"
    source.report("b", "a")
    assert source.shortfall() == ""


@pytest.mark.parametrize(("good", "dead", "expected"), [("ab", "", ""), ("a", "b", "doubtful"), ("", "ab", "lost")])
def test_an_hourly_source_is_judged_by_its_first_poll(good: str, dead: str, expected: str) -> None:
    source = Source(replace(POLLED, every_s=3600))
    source.report("ab")
    source.now_s += 3000
    source.deploy()
    source.report(is_starting=True)
    assert source.shortfall() == "starting"
    source.report(good, dead)
    assert source.shortfall() == expected


@pytest.mark.parametrize("status", [{"reports_changes": True}, {"delay_s": 60}], ids=["filter", "commit interval"])
def test_records_that_are_held_back_are_not_awaited(status: dict[str, object]) -> None:
    source = Source()
    source.report("ab")
    source.deploy()
    source.report(**status)
    assert source.shortfall() == ""


@pytest.mark.parametrize(("gaps_s", "silent"), [([5] * 8, "lost"), ([60] * 8, ""), ([2, 90, 7, 400, 1], "")])
def test_silence_counts_only_for_frequent_messages(gaps_s: list[float], silent: str) -> None:
    source = Source(PUSHED)
    for gap_s in gaps_s:
        source.report("ab", after_s=gap_s)
    source.deploy()
    source.report(outage="connection refused")
    assert source.shortfall() == "lost"
    source.report()
    assert source.shortfall() == silent
    source.report("a")
    assert source.shortfall() == ""


def test_another_protocol_is_a_new_source() -> None:
    source = Source()
    source.report("ab")
    source.deploy("mqtt")
    source.report(outage="connection refused")
    assert source.shortfall() == ""


@pytest.mark.parametrize(
    ("kind", "limit_s", "state"),
    [
        ("lost", WAIT_S, "failed"),
        ("doubtful", WAIT_S, "passed"),
        ("starting", STARTING_S, "passed"),
    ],
)
def test_a_lasting_shortfall_fails_or_warns(kind: str, limit_s: float, state: str) -> None:
    shortfalls = {STAGE: Shortfall(kind, "is silent")}
    assert result_of(shortfalls, limit_s - 1).state == "pending"
    assert result_of(shortfalls, limit_s) == SourceCheck(state, f"{STAGE} is silent")
    assert result_of({}, 0) == SourceCheck("passed")


@pytest.mark.parametrize(
    ("kind", "only_warns"),
    [
        ("doubtful", True),
        ("lost", False),
        ("starting", False),
    ],
)
def test_a_wait_that_cannot_fail_has_its_warning_ready(kind: str, only_warns: bool) -> None:
    shortfalls = {"shop/a": Shortfall("doubtful", "is dead"), "shop/b": Shortfall(kind, "is silent")}
    check = result_of(shortfalls, 1)
    assert (check.state, check.warning) == ("pending", "shop/a is dead; shop/b is silent" if only_warns else "")


def test_the_timeout_ends_a_wait_for_a_warning_and_leaves_its_time_to_the_remaining_steps() -> None:
    limit = TimeLimit(0, 25)
    for now in range(10, 28):
        limit.observe(now, only_warns=True)
        assert limit.ends_wait(now) == (now >= 25)
    limit.observe(28, only_warns=False)
    assert (limit.deadline, limit.remaining_s(28), limit.ends_wait(28)) == (43, 15, False)


def test_an_outdated_report_of_a_wait_for_a_warning_times_out() -> None:
    limit = TimeLimit(0, 25)
    for now in range(1000):
        limit.observe(now, only_warns=True)
    assert STARTING_S < WARNING_S_MAX == limit.deadline - 25


def test_any_other_wait_still_times_out() -> None:
    limit = TimeLimit(0, 25)
    limit.observe(25, only_warns=False)
    assert limit.remaining_s(25) == 0 and not limit.ends_wait(25)


def awaiting_sources(**upgrade: object) -> Clock:
    units = [service(name, number, ready=Ready("spawned"), **upgrade) for number, name in enumerate("ab")]
    shop = Clock(*units)
    shop.tell(deploy(release(2, units)))
    shop.tell(SourcesChecked("shop", "d2", SourceCheck()))
    shop.run(60)
    assert shop.is_upgrading and set(shop.versions().values()) == {"1.2"}
    return shop


def test_a_failed_check_rolls_back_all_waves() -> None:
    shop = awaiting_sources()
    shop.tell(SourcesChecked("shop", "d1", SourceCheck("passed")))
    shop.tell(
        SourcesChecked("shop", "d2", SourceCheck("failed", "silent")), SourcesChecked("shop", "d2", SourceCheck())
    )
    shop.run(60)
    assert set(shop.versions().values()) == {"1.1"} and shop.state.releases["shop/2"].reason == "silent"


def test_the_check_is_exempt_from_the_deadline_and_its_warning_is_kept() -> None:
    shop = awaiting_sources(deadline_s=10)
    shop.tell(SourcesChecked("shop", "d2", SourceCheck("passed", "silent")))
    shop.run(1)
    assert (shop.current, shop.state.releases["shop/2"].warning) == (2, "silent")


def test_a_resumed_upgrade_is_checked_again() -> None:
    shop = awaiting_sources(on_failure="pause")
    shop.tell(SourcesChecked("shop", "d2", SourceCheck("failed", "silent")))
    shop.tell(UpgradeControlled("shop", "resume", "pat"))
    shop.run(60)
    assert shop.is_upgrading
    shop.tell(SourcesChecked("shop", "d2", SourceCheck("passed")))
    assert shop.current == 2 and not shop.state.releases["shop/2"].warning
