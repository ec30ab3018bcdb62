"""An upgrade waits only for units that should run, and platform downtime does not count."""

from msgspec.structs import replace

from headworks.core.apply_config import with_derived
from headworks.core.supervision.rollout import update_progress
from headworks.core.turn import step
from headworks.model import codec
from headworks.model import events as e
from headworks.model.releases.releases import Release
from headworks.model.specs import PlatformSpec, Probe, Ready, UnitSpec
from headworks.model.state import Exit, Now, Request
from support.effort import calls_of
from support.release_clock import Clock
from support.releases import SMOKE, deploy, release, return_to, service, task

WEB = service("web", 1, instances=3, ready=Ready("spawned"))


def test_a_release_rolls_out_one_instance_at_a_time() -> None:
    shop = Clock(WEB)
    shop.tell(deploy(release(2, [WEB])))
    shop.run(4)
    assert shop.versions() == {"shop/web.1": "1.1", "shop/web.2": "1.1", "shop/web.3": "1.2"}
    shop.run(30)
    assert set(shop.versions().values()) == {"1.2"}
    assert (shop.current, shop.is_upgrading, shop.state.requests["d2"].status) == (2, False, "done")


def test_a_failed_release_affects_one_instance_and_rolls_back() -> None:
    shop = Clock(WEB)
    shop.tell(deploy(release(2, [WEB])))
    shop.run(5, fails=("shop/web",))
    assert shop.versions().keys() >= {"shop/web.1", "shop/web.2"} and shop.is_upgrading
    shop.run(40, fails=("shop/web",))
    assert set(shop.versions().values()) == {"1.1"} and len(shop.versions()) == 3
    assert (shop.current, shop.state.requests["d2"].status) == (1, "failed")
    assert shop.state.releases["shop/2"].outcome == "rolled back"
    assert "shop/web.3 failed" in shop.state.releases["shop/2"].reason


def test_equal_sequences_upgrade_and_roll_back_together() -> None:
    """The smoke test of the last of three waves fails."""
    units = [service(name, number, ready=Ready("spawned")) for name, number in (("a", 1), ("b", 1), ("c", 2), ("d", 3))]
    shop = Clock(*units)
    shop.tell(deploy(release(2, [*units[:3], service("d", 3, ready=Ready("spawned"), smoke=SMOKE)])))
    shop.run(1)
    assert shop.versions() == {"shop/a": "1.2", "shop/b": "1.2", "shop/c": "1.1", "shop/d": "1.1"}
    shop.run(14)
    assert set(shop.versions().values()) == {"1.2"}
    run = shop.state.instances["shop/d"].run
    assert run is not None
    shop.tell(e.SmokeTested(run.id, False, "GET /ready: HTTP 500"))
    shop.run(60)
    assert set(shop.versions().values()) == {"1.1"} and shop.current == 1


def test_a_unit_that_is_not_restarted_gets_the_release_at_its_next_start() -> None:
    ready = Ready("spawned")
    units = [service("web", ready=ready), service("ems", ready=ready, instances=2, restart=False)]
    shop = Clock(*units)
    pids = {name: instance.run for name, instance in shop.state.instances.items() if "ems" in name}
    shop.tell(deploy(release(2, units)))
    shop.run(30)
    assert shop.versions() == {"shop/web": "1.2", "shop/ems.1": "1.1", "shop/ems.2": "1.1"} and shop.current == 2
    assert {name: shop.state.instances[name].run for name in pids} == pids
    ended = pids["shop/ems.2"]
    assert ended is not None
    shop.tell(e.RunEnded(ended.id, Exit(code=1), 30.0))
    shop.run(5)
    assert shop.versions() == {"shop/web": "1.2", "shop/ems.1": "1.1", "shop/ems.2": "1.2"}


def test_a_health_check_that_only_the_new_release_has_must_be_passed_too() -> None:
    """The process keeps running, but must pass the new release's check."""
    plain, checked = (service("web", ready=Ready("spawned"), health=probe) for probe in (None, Probe("tcp", "1")))
    shop = Clock(plain)
    shop.tell(deploy(release(2, [checked], content="files of 1.1")))
    shop.run(1)
    assert shop.is_upgrading
    until = shop.at + 40
    while shop.at < until:
        run = shop.state.instances["shop/web"].run
        if run is not None and run.pid and shop.state.unit("shop/web").health is not None:  # type: ignore[union-attr]
            shop.tell(*(e.ProbeCompleted(run.id, False, "connection refused") for _ in range(3)))
        shop.run(0.5)
    assert (shop.current, shop.state.releases["shop/2"].outcome) == (1, "rolled back")


def test_stopped_and_held_units_only_get_the_new_settings() -> None:
    feed = service("feed", 0, ready=Ready("spawned"))
    shop = Clock(WEB, feed)
    shop.tell(e.Requested(Request("s", "stop", ("shop/feed",), "pat", 0.0)))
    shop.tell(e.Requested(Request("h", "hold", ("shop/web.1", "shop/web.2", "shop/web.3"), "pat", 0.0)))
    shop.run(1)
    shop.tell(deploy(release(2, [WEB, feed])))
    shop.run(1)
    assert (shop.current, shop.versions()) == (2, {})


def test_platform_downtime_does_not_count_towards_an_upgrade() -> None:
    slow = service("web", 0, ready=Ready("notify", within_s=1000.0), deadline_s=60.0)
    shop = Clock(service("web", 0, ready=Ready("spawned")))
    shop.tell(deploy(release(2, [slow])))
    shop.run(20)
    shop.at += 7200  # the machine is off for two hours
    shop.tell(e.BootSeen(2, {}))
    shop.run(20)
    assert shop.is_upgrading and not shop.state.deployments["shop"].rollout.is_back  # type: ignore[union-attr]
    run = shop.state.instances["shop/web"].run
    assert run is not None
    shop.tell(e.RunReady(run.id))
    shop.run(10)
    assert (shop.current, shop.is_upgrading) == (2, False)


def test_a_release_that_never_gets_ready_rolls_back_at_its_deadline() -> None:
    hangs = service("web", 0, ready=Ready("notify", within_s=1000.0), deadline_s=60.0)
    shop = Clock(service("web", 0, ready=Ready("spawned")))
    shop.tell(deploy(release(2, [hangs])))
    shop.run(59)
    assert shop.is_upgrading and shop.versions() == {"shop/web": "1.2"}
    shop.run(3)
    assert (shop.current, shop.is_upgrading, shop.versions()) == (1, False, {"shop/web": "1.1"})


def test_a_readiness_timeout_rolls_back_without_a_retry() -> None:
    slow = service("web", 0, ready=Ready("notify", within_s=20.0), deadline_s=300.0)
    shop = Clock(service("web", 0, ready=Ready("spawned")))
    shop.tell(deploy(release(2, [slow])))
    shop.run(19)
    assert shop.is_upgrading
    shop.run(10)
    assert (shop.current, set(shop.versions().values())) == (1, {"1.1"})
    assert "readiness check" in shop.state.releases["shop/2"].reason


def test_a_release_that_was_not_ready_in_time_is_not_started_again() -> None:
    slow = service("web", 0, ready=Ready("notify", within_s=20.0), deadline_s=300.0)
    shop = Clock(service("web", 0, ready=Ready("spawned")))
    shop.tell(deploy(release(2, [slow])))
    shop.run(30)
    assert (shop.current, shop.state.instances["shop/web"].number) == (1, 3)


def test_a_task_runs_once_before_the_next_wave_but_not_during_rollback() -> None:
    migrate = task("migrate", 0)
    shop = Clock(migrate, WEB)
    assert shop.state.instances["shop/migrate"].number == 1
    shop.tell(deploy(release(2, [migrate, WEB])))
    shop.run(40)
    assert (shop.current, shop.state.instances["shop/migrate"].number) == (2, 2)
    shop.tell(return_to(1))
    shop.run(40)
    assert (shop.current, shop.state.instances["shop/migrate"].number) == (1, 2)
    assert shop.state.requests["back"].status == "done"
    assert set(shop.versions().values()) == {"1.1"}


def test_a_failed_smoke_test_keeps_the_other_instances_and_can_pause() -> None:
    tested = service("web", 0, instances=2, smoke=SMOKE, ready=Ready("spawned"), on_failure="pause")
    shop = Clock(service("web", 0, instances=2, ready=Ready("spawned")))
    shop.tell(deploy(release(2, [tested])))
    shop.run(3)
    run = shop.state.instances["shop/web.2"].run
    assert run is not None and run.version == "1.2"
    shop.tell(e.SmokeTested(run.id, False, "GET /ready: HTTP 500"))
    shop.run(30)
    rollout = shop.state.deployments["shop"].rollout
    assert rollout is not None and "HTTP 500" in rollout.paused
    assert shop.versions() == {"shop/web.1": "1.1", "shop/web.2": "1.2"}
    shop.tell(e.UpgradeControlled("shop", "cancel", "pat"))
    shop.run(20)
    assert (shop.current, set(shop.versions().values())) == (1, {"1.1"})


def test_a_run_gets_the_release_that_was_decided_for_it() -> None:
    shop = Clock(service("web", 0, ready=Ready("spawned")))
    shop.tell(deploy(release(2, [service("web", 0, ready=Ready("spawned"))])))
    old = shop.state.instances["shop/web"].run
    assert old is not None
    shop.tell(e.RunEnded(old.id, Exit(signal="TERM"), 5.0))  # 1.2 is decided for the next run, which has not begun
    shop.tell(e.UpgradeControlled("shop", "cancel", "pat"))
    web = shop.state.instances["shop/web"]
    spec = shop.state.spec_of(web)
    assert web.run is not None and web.run.pid is None and spec is not None
    assert (web.run.version, spec.version) == ("1.2", "1.2")
    shop.run(20)
    assert (shop.current, shop.versions()) == (1, {"shop/web": "1.1"})


def test_applying_a_file_changes_no_deployed_app() -> None:
    shop = Clock(WEB)
    before = shop.versions()
    unit = UnitSpec("main", "a", "service", ("a",), "/", ready=Ready("spawned"))
    shop.tell(e.ConfigApplied(PlatformSpec("p", {"main/a": unit}, engines={"streams": "kafka://x:1"}, digest="1")))
    shop.tell(e.ConfigApplied(PlatformSpec("p", {}, digest="2")))
    assert shop.versions() == before
    assert shop.state.spec is not None and list(shop.state.spec.units) == ["shop/web"]
    assert shop.state.releases["main/1"].spec.units == {"main/a": unit}


def test_upgrade_state_round_trips_through_storage() -> None:
    shop = Clock(WEB, task("migrate"))
    turn = step(shop.state, [deploy(release(2, [WEB]))], Now(99.0, 99.0))
    entries = {key: value for key in turn.writes if (value := codec.encode_entry(turn.state, key)) is not None}
    read = with_derived(codec.decode_state(entries.items()))
    assert read.deployments == turn.state.deployments
    assert read.releases == {"shop/2": turn.state.releases["shop/2"]}
    assert isinstance(read.releases["shop/2"], Release)


def test_new_units_of_a_stopped_app_stay_stopped() -> None:
    shop = Clock(WEB)
    shop.tell(e.Requested(Request("h", "hold", tuple(WEB.instance_names()), "pat", 0.0)))
    shop.run(1)
    shop.tell(deploy(release(2, [WEB, service("mail", 0, ready=Ready("spawned"))])))
    shop.run(20)
    assert (shop.current, shop.versions(), shop.state.instances["shop/mail"].held) == (2, {}, True)


def _stopped(*units: UnitSpec) -> Clock:
    """After `hw app stop shop`."""
    shop = Clock(*units)
    shop.tell(e.Requested(Request("h", "hold", tuple(shop.state.instances), "pat", 0.0)))
    shop.run(1)
    return shop


def test_a_stopped_app_is_migrated_and_stays_stopped() -> None:
    migrate = task("migrate", 0, retries=1)
    shop = _stopped(migrate, WEB)
    shop.tell(deploy(release(2, [migrate, WEB])))
    run = shop.state.instances["shop/migrate"].run
    assert run is not None
    shop.tell(e.RunStarted(run.id, 7, shop.at))
    shop.tell(e.RunEnded(run.id, Exit(code=1), 0.1))
    shop.run(700)
    instance = shop.state.instances["shop/migrate"]
    assert (shop.current, shop.versions(), instance.number, instance.last and instance.last.ok) == (2, {}, 3, True)
    assert all(candidate.held for candidate in shop.state.instances.values())


def test_an_upgrade_does_not_wait_for_a_task_that_a_stopped_app_cannot_run() -> None:
    for units, expected in (
        ([task("migrate", 2, depends_on={"shop/web": "ready"}), WEB], "cannot run while the app is stopped"),
        ([task("migrate", 0), WEB], "is held"),
    ):
        shop = _stopped(*units) if expected != "is held" else Clock(*units)
        shop.tell(e.Requested(Request("h2", "hold", ("shop/migrate",), "pat", 0.0)))
        shop.tell(deploy(release(2, units)))
        shop.run(2)
        assert shop.current == 1 and expected in shop.state.releases["shop/2"].reason


def test_upgrade_cost_is_linear_in_the_number_of_units() -> None:
    """Units become ready one by one while the upgrade waits for the rest."""

    def work(count: int) -> int:
        shop = Clock()
        shop.tell(deploy(release(2, [service(f"web-{number}", ready=Ready("spawned")) for number in range(count)])))
        runs = [instance.run.id for instance in shop.state.instances.values() if instance.run is not None]
        assert len(runs) == count
        return calls_of(lambda: [shop.tell(e.RunStarted(run, 7, shop.at)) for run in runs])

    assert work(400) < 3 * work(200)


def test_a_removed_app_leaves_no_state_and_can_be_redeployed() -> None:
    shop = Clock(WEB, service("feed", 0, ready=Ready("spawned")))
    shop.tell(return_to(0))
    shop.run(20)
    assert (shop.state.instances, shop.state.deployments) == ({}, {})
    assert shop.state.spec is not None and not shop.state.spec.units
    assert (shop.state.requests["back"].status, shop.state.releases["shop/1"].outcome) == ("done", "released")
    shop.tell(deploy(release(2, [WEB])))
    shop.run(20)
    assert (shop.current, len(shop.versions())) == (2, 3)


def test_the_newest_release_waits_for_the_upgrade_in_progress() -> None:
    shop = Clock(WEB)
    for number in (2, 3, 4):
        shop.tell(deploy(release(number, [WEB])))
        shop.run(1)
    assert shop.state.requests["d3"].result == "superseded by the deployment of shop 1.4"
    assert shop.state.requests["d4"].status == "open"
    shop.run(60)
    assert (shop.current, set(shop.versions().values())) == (4, {"1.4"})
    assert [shop.state.requests[f"d{number}"].status for number in (2, 3, 4)] == ["done", "failed", "done"]


def test_a_queued_release_follows_a_failure_but_not_a_cancellation() -> None:
    for word, current in (("fail", 3), ("cancel", 1)):
        shop = Clock(WEB)
        shop.tell(deploy(release(2, [WEB])))
        shop.run(1)
        shop.tell(deploy(release(3, [WEB])))
        if word == "cancel":
            shop.tell(e.UpgradeControlled("shop", "cancel", "pat"))
        else:
            run = shop.state.instances["shop/web.3"].run
            assert run is not None
            shop.state.instances["shop/web.3"] = replace(
                shop.state.instances["shop/web.3"], run=replace(run, smoke_ok=False, smoke="HTTP 500")
            )
        shop.run(60)
        assert (shop.current, shop.is_upgrading) == (current, False)
        assert shop.state.requests["d3"].status == ("done" if current == 3 else "failed")


def test_an_upgrade_and_its_rollback_leave_other_apps_alone() -> None:
    shop = Clock(WEB)
    first = release(1, [WEB])
    unit = replace(first.spec.units["shop/web"], app="depot")
    depot = replace(first, app="depot", spec=replace(first.spec, units={unit.full_name: unit}))
    asked = deploy(first)
    shop.tell(replace(asked, app="depot", release=depot, request=replace(asked.request, id="depot")))
    shop.run(30)
    runs = {name: shop.state.instances[name].run for name in unit.instance_names()}
    assert all(runs.values()) and shop.state.deployments["depot"].current == 1
    for event, current in ((deploy(release(2, [WEB])), 2), (return_to(1), 1)):
        shop.tell(event)
        shop.run(40)
        assert shop.current == current
        assert {name: shop.state.instances[name].run for name in runs} == runs


def test_each_instance_is_healthy_for_the_whole_time_before_the_next_one_follows() -> None:
    shop = Clock(WEB)
    shop.tell(deploy(release(2, [WEB])))
    shop.run(9)
    assert shop.versions() == {"shop/web.1": "1.1", "shop/web.2": "1.2", "shop/web.3": "1.2"}


def test_a_paused_upgrade_replaces_nothing_and_outlasts_its_deadline() -> None:
    shop = Clock(WEB)
    shop.tell(deploy(release(2, [WEB])))
    shop.run(1)
    shop.tell(e.UpgradeControlled("shop", "pause", "pat"))
    shop.run(3600)
    assert shop.versions() == {"shop/web.1": "1.1", "shop/web.2": "1.1", "shop/web.3": "1.2"}
    shop.tell(e.UpgradeControlled("shop", "resume", "pat"))
    shop.run(30)
    assert (shop.current, set(shop.versions().values())) == (2, {"1.2"})


def test_a_resumed_upgrade_repeats_the_smoke_test_that_failed() -> None:
    tested = service("web", 0, instances=2, smoke=SMOKE, ready=Ready("spawned"), on_failure="pause")
    shop = Clock(service("web", 0, instances=2, ready=Ready("spawned")))
    shop.tell(deploy(release(2, [tested])))
    shop.run(6)
    run = shop.state.instances["shop/web.2"].run
    assert run is not None
    before = shop.state.copy()
    before.instances["shop/web.2"] = replace(before.instances["shop/web.2"], run=replace(run, smoke_ok=False))
    waits = update_progress(before, before.instances["shop/web.1"], Now(shop.at, shop.at))
    assert waits is not None and waits.state == "stopped", "also before the upgrade is paused"
    shop.tell(e.SmokeTested(run.id, False, "HTTP 500"))
    shop.run(10)
    shop.tell(e.UpgradeControlled("shop", "resume", "pat"))
    shop.tell(e.SmokeTested(run.id, True, "HTTP 200"))
    shop.run(1)
    assert set(shop.versions().values()) == {"1.2"}


def test_a_successful_migration_is_recorded_while_its_wave_continues() -> None:
    shop = Clock(WEB)
    shop.tell(deploy(release(2, [task("migrate", 1), WEB])))
    shop.run(1)
    rollout = shop.state.deployments["shop"].rollout
    assert rollout is not None and list(rollout.tasks_done) == ["shop/migrate"]


def test_many_bad_releases_do_not_evict_the_rollback_target() -> None:
    units = [service("api", healthy_for_s=1.0)]
    clock = Clock(*units)
    for number in range(2, 27):
        clock.tell(deploy(release(number, units)))
        clock.run(60, fails=("shop/api",))
    clock.tell(deploy(release(27, units)))
    clock.run(60)
    good = [stored.name for stored in clock.state.releases.values() if stored.outcome == "released"]
    assert good == ["1.1", "1.27"] and len(clock.state.releases) == 21


def test_release_history_follows_the_retention_of_the_app() -> None:
    units = [service("api", healthy_for_s=1.0)]
    clock = Clock(*units)
    for number in range(2, 30):
        clock.tell(deploy(replace(release(number, units), keep=25)))
        clock.run(60)
    assert sorted(stored.number for stored in clock.state.releases.values()) == list(range(5, 30))


def test_a_restored_release_remains_a_rollback_target() -> None:
    units = [service("api", healthy_for_s=1.0)]
    clock = Clock(*units)
    for event in (deploy(release(2, units)), return_to(1), deploy(release(3, units))):
        clock.tell(event)
        clock.run(60)
    assert [stored.outcome for stored in clock.state.releases.values()] == ["released", "rolled back", "released"]


def test_run_causes_and_request_results_name_the_release() -> None:
    shop = Clock(WEB)
    shop.tell(deploy(release(2, [WEB])))
    shop.run(40)
    instance = shop.state.instances["shop/web.3"]
    assert instance.run is not None and instance.last is not None
    assert instance.run.cause == instance.last.stop_cause == "switch to release 1.2"
    assert shop.state.requests["d2"].result == "deployed shop 1.2"

    shop = Clock(WEB)
    shop.tell(deploy(release(2, [WEB])))
    shop.run(45, fails=("shop/web",))
    assert shop.state.requests["d2"].result.startswith("rolled back shop to 1.1 from 1.2: shop/web.3 failed")


def test_a_rollback_whose_service_does_not_start_fails() -> None:
    web = service("web", ready=Ready("notify"))
    shop = Clock(service("web", ready=Ready("spawned")))
    shop.tell(replace(return_to(2), release=release(2, [web])))
    shop.run(300)
    request = shop.state.requests["back"]
    assert (shop.current, request.status) == (2, "failed") and "is incomplete: shop/web" in request.result
