"""A service that does not run during its deployment is tested at its first start."""

from typing import Any

import pytest
from msgspec.structs import replace

from headworks.core.releases import smoke_tests
from headworks.core.releases.release_alerts import first_run_faults, paused_faults
from headworks.core.releases.release_history import essential, local_history
from headworks.core.releases.upgrades import OUTAGES_MAX
from headworks.core.releases.verdicts import Verdict, restored_release, untested_units, verdict
from headworks.model import events as e
from headworks.model.cluster.assignments import BY
from headworks.model.releases.releases import Trial
from headworks.model.specs import Probe, Ready, Restart, UnitSpec
from headworks.model.state import Exit, Request, Run
from headworks.model.supervision.proxy import RunRoute, ServiceProxy
from support.release_clock import Clock
from support.releases import SMOKE, deploy, release, return_to, service


def ems(**more: Any) -> UnitSpec:
    return service("ems", 1, **{"smoke": SMOKE, "ready": Ready("spawned"), **more})


class Shop(Clock):
    """Release 1 is verified. The releases in `wrong` fail their smoke tests."""

    wrong: tuple[str, ...] = ()

    def _next(self, unit: str, run: Run, fails: tuple[str, ...]) -> list[e.Event]:
        if smoke_tests.due(self.state, self.state.instances[run.id.partition("#")[0]]) and run.pid:
            return [e.SmokeTested(run.id, run.version not in self.wrong, "HTTP 500")]
        return super()._next(unit, run, fails)

    def ask(self, verb: Any) -> None:
        self.tell(e.Requested(Request(f"r{self.at}", verb, ("shop/ems",), "pat", self.at)))
        self.run(30)

    def deploy(self, number: int, unit: UnitSpec, keep: int = 3, content: str = "") -> None:
        self.tell(deploy(replace(release(number, [unit], content=content), keep=keep)))
        self.run(30)

    def verdict(self, number: int) -> Verdict:
        return verdict(self.state, self.state.releases[f"shop/{number}"], "shop/ems")

    def faults(self) -> list[str]:
        return [fault.id for fault in (*first_run_faults(self.state), *paused_faults(self.state))]


def stopped(unit: UnitSpec, *wrong: str) -> Shop:
    shop = Shop(unit)
    shop.wrong = wrong
    shop.ask("stop")
    shop.deploy(2, unit)
    assert (shop.current, shop.verdict(2), untested_units(shop.state, "shop")) == (2, Verdict.UNTESTED, ["ems"])
    return shop


def test_a_verified_release_is_not_tested_again() -> None:
    shop = stopped(ems())
    shop.ask("start")
    assert shop.verdict(2) is Verdict.VERIFIED and "shop/ems passed the smoke tests of shop 1.2" in shop.texts
    shop.wrong = ("1.2",)
    shop.ask("restart")
    assert shop.versions() == {"shop/ems": "1.2"} and not shop.faults()


def test_a_release_without_trials_counts_as_verified() -> None:
    """As in a home that version 0.5.0 has written."""
    shop = stopped(ems(), "1.2")
    shop.state.releases["shop/2"] = replace(release(2, [ems()]), outcome="released")
    shop.tell(e.BootSeen(2, {}))
    shop.ask("start")
    assert (shop.versions(), shop.verdict(2), shop.faults()) == ({"shop/ems": "1.2"}, Verdict.VERIFIED, [])


def test_a_service_that_is_not_restarted_is_tested_at_its_next_start_and_replaced_if_it_fails() -> None:
    shop = Shop(ems(restart=False))
    shop.wrong = ("1.2",)
    shop.deploy(2, ems(restart=False))
    shop.run(1000)
    assert (shop.versions(), shop.verdict(2)) == ({"shop/ems": "1.1"}, Verdict.UNTESTED)
    shop.ask("restart")
    assert (shop.current, shop.versions(), shop.verdict(2)) == (1, {"shop/ems": "1.1"}, Verdict.REJECTED)
    assert restored_release(shop.state, shop.state.releases["shop/2"]) == shop.state.releases["shop/1"]


def test_a_first_run_that_never_becomes_ready_fails_at_the_deadline() -> None:
    shop = Shop(ems())
    shop.ask("stop")
    shop.deploy(2, ems(ready=Ready("notify", within_s=1000.0), deadline_s=60.0))
    shop.run(5000)
    shop.ask("start")
    assert shop.current == 2
    shop.run(40)
    assert shop.current == 1 and "`upgrade.deadline` of 60 s exceeded" in shop.state.releases["shop/2"].reason


@pytest.mark.parametrize(("word", "current"), [("resume", 2), ("cancel", 1)])
def test_a_late_failure_can_pause(word: Any, current: int) -> None:
    shop = stopped(ems(on_failure="pause"), "1.2")
    shop.ask("start")
    assert (shop.versions(), shop.faults()) == ({"shop/ems": "1.2"}, ["paused:shop"])
    shop.wrong = ()
    shop.tell(e.UpgradeControlled("shop", word, "pat"))
    shop.run(30)
    assert (shop.current, shop.is_upgrading, shop.faults()) == (current, False, [])
    assert shop.verdict(current) is Verdict.VERIFIED


@pytest.mark.parametrize(("wrong", "current"), [(("1.3",), 2), (("1.2", "1.3"), 1)])
def test_a_restored_release_that_is_untested_is_tested_next(wrong: tuple[str, ...], current: int) -> None:
    shop = stopped(ems(), *wrong)
    shop.deploy(3, ems())
    assert essential(local_history(shop.state, "shop")) == {1, 2, 3}
    shop.ask("start")
    assert (shop.versions(), shop.verdict(current)) == ({"shop/ems": f"1.{current}"}, Verdict.VERIFIED)


def test_an_unchanged_service_stays_untested_in_the_next_release() -> None:
    shop = stopped(ems())
    shop.deploy(3, ems(), content="files of 1.2")
    assert shop.verdict(3) is Verdict.UNTESTED


def test_a_failure_without_a_retained_release_is_a_fault_until_a_run_passes() -> None:
    shop = stopped(ems(), "1.2", "1.3")
    shop.deploy(3, ems(), keep=2)
    assert essential(local_history(shop.state, "shop")) == {2, 3}
    shop.ask("start")
    shop.ask("stop")
    assert (shop.current, shop.faults(), untested_units(shop.state, "shop")) == (2, ["first-run:shop/ems"], [])
    shop.wrong = ()
    shop.ask("start")
    assert (shop.verdict(2), shop.faults()) == (Verdict.VERIFIED, [])


def test_an_operator_can_return_to_a_rejected_release() -> None:
    shop = stopped(ems(), "1.2")
    shop.ask("start")
    shop.tell(return_to(2))
    shop.run(30)
    assert (shop.versions(), shop.faults()) == ({"shop/ems": "1.2"}, ["first-run:shop/ems"])


def test_a_failure_in_an_earlier_wave_fails_the_deployment() -> None:
    shop = Shop(ems())
    shop.wrong = ("1.2",)
    shop.ask("stop")
    shop.tell(deploy(release(2, [ems(), service("web", 2, ready=Ready("spawned"), healthy_for_s=100.0)])))
    shop.run(5)
    shop.ask("start")
    shop.run(100)
    assert (shop.current, shop.state.requests["d2"].status) == (1, "failed")


def test_a_changed_test_runs_on_the_process_that_keeps_running() -> None:
    shop = Shop(ems())
    before = shop.state.instances["shop/ems"].number
    shop.wrong = ("1.1",)
    shop.deploy(2, ems(smoke=(Probe("tcp", "80"),)), content="files of 1.1")
    assert (shop.current, shop.state.instances["shop/ems"].number) == (1, before)
    assert not smoke_tests.has_failed(shop.state.instances["shop/ems"].run)


def test_a_proxied_run_keeps_its_traffic_while_it_is_tested_again() -> None:
    run = Run("shop/ems#1", 1, "", "", 1, 0.0, smoke_ok=True, route=RunRoute(ServiceProxy("127.0.0.1", 80)))
    failed = smoke_tests.with_result(smoke_tests.without_result(run), False, "HTTP 500")
    assert failed.smoke_ok and smoke_tests.has_failed(failed) and not smoke_tests.has_passed(failed)
    assert smoke_tests.without_result(failed, is_due=False) == run


def test_the_loss_of_all_processes_without_a_reboot_repeats_the_step() -> None:
    shop = Shop(ems())
    shop.tell(deploy(release(2, [ems(ready=Ready("notify"))])))
    shop.run(20)
    lost = shop.state.instances["shop/ems"].run
    shop.at += 2000
    shop.tell(e.BootSeen(1, {}, (lost.id,)))
    shop.tell(e.RunEnded(lost.id, Exit(known=False), 20.0))
    shop.run(20)
    shop.tell(e.RunReady(shop.state.instances["shop/ems"].run.id))
    shop.run(20)
    assert (shop.current, shop.verdict(2)) == (2, Verdict.VERIFIED)


def test_reboots_repeat_the_step_a_limited_number_of_times() -> None:
    shop = Shop(ems())
    shop.tell(deploy(release(2, [ems(ready=Ready("notify", within_s=1000.0), deadline_s=60.0)])))
    for start in range(2, OUTAGES_MAX + 3):
        shop.run(45)
        assert shop.is_upgrading
        run = shop.state.instances["shop/ems"].run
        shop.at += 2000
        shop.tell(e.BootSeen(start, {}, (run.id,)))
        shop.tell(e.RunEnded(run.id, Exit(known=False)))
    shop.run(45)
    assert (shop.current, shop.is_upgrading) == (1, False)
    assert "deadline" in shop.state.releases["shop/2"].reason


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(("crashes", "current"), [(1, 2), (2, 2), (3, 1)])
def test_only_the_third_crash_after_a_long_run_fails_the_release(crashes: int, current: int, is_late: bool) -> None:
    unit = ems(healthy_for_s=10.0)
    shop = stopped(unit) if is_late else Shop(unit)
    shop.tell(
        e.Requested(Request("start", "start", ("shop/ems",), "pat", 0)) if is_late else deploy(release(2, [unit]))
    )
    for _ in range(crashes):
        shop.run(5)
        run = shop.state.instances["shop/ems"].run
        assert run.version == "1.2"
        shop.tell(e.RunEnded(run.id, Exit(code=1), 5.0))
    shop.run(60)
    assert (shop.current, shop.is_upgrading, shop.verdict(current)) == (current, False, Verdict.VERIFIED)


@pytest.mark.parametrize("rule", [Restart("never"), Restart(burst=1, on_limit="fail")])
def test_a_crash_without_a_restart_fails_the_release_at_once(rule: Restart) -> None:
    shop = Shop(ems())
    shop.tell(deploy(release(2, [replace(ems(healthy_for_s=10.0), restart=rule)])))
    shop.run(5)
    shop.tell(e.RunEnded(shop.state.instances["shop/ems"].run.id, Exit(code=1), 5.0))
    assert shop.verdict(2) is Verdict.REJECTED


def test_a_release_is_untested_while_it_is_deployed_or_any_service_is() -> None:
    web = service("web", 2, smoke=SMOKE, ready=Ready("spawned"), healthy_for_s=10.0)
    shop = Shop(service("cache", 1, ready=Ready("spawned")), ems(), web)
    shop.ask("stop")
    shop.tell(deploy(release(2, [service("cache", 1, ready=Ready("spawned")), ems(), web])))

    def verdicts(number: int) -> list[Verdict]:
        units = ("", "shop/ems", "shop/web")
        return [verdict(shop.state, shop.state.releases[f"shop/{number}"], unit) for unit in units]

    assert (verdicts(1), verdicts(2)) == ([Verdict.VERIFIED] * 3, [Verdict.UNTESTED] * 3)
    shop.run(60)
    assert verdicts(2) == [Verdict.UNTESTED, Verdict.UNTESTED, Verdict.VERIFIED]
    assert verdict(shop.state, shop.state.releases["shop/2"]) is Verdict.UNTESTED
    assert not any("passed the smoke tests" in text for text in shop.texts)  # web passed within its wave


def test_an_unchanged_verified_service_needs_no_test() -> None:
    shop = Shop(ems())
    shop.ask("stop")
    shop.deploy(2, ems(), content="files of 1.1")
    assert shop.verdict(2) is Verdict.VERIFIED


@pytest.mark.parametrize("has_result", [False, True])
def test_a_first_run_that_is_stopped_early_verifies_nothing(has_result: bool) -> None:
    shop = stopped(ems(healthy_for_s=100.0 if has_result else 1.0, ready=Ready("spawned" if has_result else "notify")))
    shop.ask("start")
    shop.ask("stop")
    shop.run(5000)
    assert (shop.verdict(2), shop.faults()) == (Verdict.UNTESTED, [])
    assert shop.state.releases["shop/2"].trials == {"shop/ems": Trial(fallback=1)}


@pytest.mark.parametrize(("content", "faults"), [("files of 1.2", ["first-run:shop/ems"]), ("", [])])
def test_a_release_that_has_failed_is_no_fallback(content: str, faults: list[str]) -> None:
    shop = stopped(ems(), "1.2", "1.3")
    shop.ask("start")
    shop.tell(return_to(2))
    shop.run(30)
    shop.ask("stop")
    shop.deploy(3, ems(), content=content)
    assert shop.faults() == faults
    shop.ask("start")
    assert (shop.current, shop.faults()) == (3, ["first-run:shop/ems"])


def test_a_late_failure_cannot_pause_a_cluster() -> None:
    shop = Shop(ems())
    shop.wrong = ("1.2",)
    shop.ask("stop")
    event = deploy(release(2, [ems(on_failure="pause")]))
    shop.tell(replace(event, request=replace(event.request, by=BY)))
    shop.run(30)
    shop.ask("start")
    assert (shop.current, shop.is_upgrading, shop.faults()) == (2, False, ["first-run:shop/ems"])
