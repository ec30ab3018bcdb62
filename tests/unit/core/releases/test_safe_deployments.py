"""Migrations, deadlines, health gates and rollback alerts, on the pure core."""

import pytest
from msgspec.structs import replace

from headworks.core.releases.release_alerts import UNDEPLOYED_S, local_faults, paused_faults
from headworks.core.releases.upgrade_waves import migrations, sequences
from headworks.model import events as e
from headworks.model.cluster.assignments import PlacedUnit
from headworks.model.cluster.placement import NodeChoice
from headworks.model.scheduling.triggers import Every, Manual, OnStart, Trigger
from headworks.model.specs import Ready, UnitSpec, Upgrade
from headworks.model.state import Exit, Run, Status
from support.release_clock import Clock
from support.releases import deploy, release, return_to, service, task
from support.shared_apps import ModelCluster

MIGRATE, FAILS = task("migrate", 1), ("shop/migrate",)
WEB = service("web", 2, depends_on={"shop/migrate": "succeeded"})
WORKER = replace(service("worker"), upgrade=None)
REPORT = replace(task("report"), upgrade=None, triggers=(Every(2.0),))


class Shop(Clock):
    """Records all starts. Runs in `lasting` do not end until the test ends them."""

    def __init__(self, *units: UnitSpec) -> None:
        self.lasting, self.started = set[str](), list[tuple[str, str]]()
        super().__init__(*units)

    def _next(self, unit: str, run: Run, fails: tuple[str, ...]) -> list[e.Event]:
        if run.pid is None:
            self.started.append((unit, run.version))
        return [] if run.pid and run.id in self.lasting else super()._next(unit, run, fails)

    def run_id(self, name: str) -> str:
        run = self.state.instances[f"shop/{name}"].run
        assert run is not None
        return run.id

    def exit(self, name: str, code: int) -> None:
        self.tell(e.RunEnded(self.run_id(name), Exit(code=code), 10.0))

    def alerts(self) -> list[str]:
        return [fault.text for fault in local_faults(self.state, "shop", self.at)]


@pytest.mark.parametrize(
    "first", [MIGRATE, replace(MIGRATE, triggers=(OnStart(),)), replace(MIGRATE, triggers=(OnStart(),), upgrade=None)]
)
def test_a_rejected_migration_does_not_block_the_current_release(first: UnitSpec) -> None:
    shop = Shop(first, WEB)
    shop.tell(deploy(release(2, [replace(first, upgrade=Upgrade(1)), WEB])))
    shop.run(30, FAILS)
    shop.exit("web", 1)
    shop.run(5)
    assert shop.versions() == {"shop/web": "1.1"}
    assert shop.state.instances["shop/migrate"].status is Status.INACTIVE


@pytest.mark.parametrize(("trigger", "reruns"), [(Manual(), []), (OnStart(), [("shop/migrate", "1.1")])])
def test_a_migration_counts_after_a_reboot(trigger: Trigger, reruns: list[tuple[str, str]]) -> None:
    shop = Shop(replace(MIGRATE, triggers=(trigger,)), WEB)
    shop.started.clear()
    shop.tell(e.BootSeen(2, {}))
    shop.run(10)
    assert shop.started == [*reruns, ("shop/web", "1.1")]


@pytest.mark.parametrize(("sequence", "running"), [(2, "1.1"), (1, None)])
def test_only_old_code_restarts_during_a_migration(sequence: int, running: str | None) -> None:
    shop = Shop(MIGRATE, WEB)
    shop.tell(deploy(release(2, [MIGRATE, replace(WEB, upgrade=Upgrade(sequence))])))
    shop.lasting.add(shop.run_id("migrate"))
    shop.exit("web", 1)
    shop.run(10)
    assert shop.versions().get("shop/web") == running


@pytest.mark.parametrize("sequence", [0, 1])
def test_no_new_code_runs_before_its_migration(sequence: int) -> None:
    units = [task("migrate", sequence), WORKER, REPORT, service("api", healthy_for_s=1.0)]
    shop = Shop(*units)
    shop.tell(deploy(release(2, units)))
    shop.lasting.add(shop.run_id("migrate"))
    shop.run(20)
    shop.exit("migrate", 1)
    shop.run(20)
    assert shop.started[0] == ("shop/migrate", "1.1")
    assert [unit for unit, version in shop.started if version == "1.2"] == ["shop/migrate"]


def test_the_default_order_respects_dependencies_and_explicit_numbers() -> None:
    units = [
        service("disk"),
        service("db", depends_on={"shop/disk": "ready"}),
        service("proxy", 0),
        task("migrate", 1, depends_on={"shop/db": "ready"}),
        service("api"),
        task("warm", 3, depends_on={"shop/api": "ready"}),
        replace(REPORT, depends_on={"shop/migrate": "succeeded"}),
        service("late", 7),
        service("client", depends_on={"shop/late": "ready"}),
        task("notify", 9, depends_on={"shop/client": "ready", "shop/report": "completed"}),
    ]
    new = release(1, units).spec.units
    assert [sequences({}, new)[unit.full_name] for unit in units] == [0, 0, 0, 1, 2, 3, 4, 7, 7, 9]
    assert migrations(new) == {"shop/migrate": 1, "shop/warm": 3}


@pytest.mark.parametrize(("deadline_s", "current"), [(300.0, 2), (60.0, 1)])
def test_a_timeout_extends_only_the_default_deadline(deadline_s: float, current: int) -> None:
    shop = Shop(MIGRATE, WEB)
    shop.tell(deploy(release(2, [replace(MIGRATE, timeout_s=3600.0, upgrade=Upgrade(1, deadline_s=deadline_s)), WEB])))
    shop.lasting.add(shop.run_id("migrate"))
    shop.run(3500)
    shop.lasting.clear()
    shop.run(30)
    assert shop.current == current
    assert ("`upgrade.deadline` of 60 s" in shop.state.releases["shop/2"].reason) == (current == 1)


@pytest.mark.parametrize(("ready", "current"), [(Ready("spawned"), 2), (Ready("notify"), 1)])
def test_the_deadline_counts_from_the_end_of_the_drain(ready: Ready, current: int) -> None:
    shop = Shop(WORKER)
    shop.lasting.add(shop.run_id("worker"))
    shop.tell(deploy(release(2, [service("worker", deadline_s=8.0, ready=ready)])))
    shop.run(12)
    shop.exit("worker", 0)
    shop.run(7)
    assert shop.versions() == {"shop/worker": "1.2"}
    shop.run(5)
    assert (shop.current, shop.is_upgrading) == (current, False)


def test_units_in_the_default_order_do_not_extend_an_explicit_deadline() -> None:
    shop = Shop(MIGRATE, WEB, WORKER, REPORT)
    shop.tell(deploy(release(2, [MIGRATE, service("web", 2, deadline_s=8.0, ready=Ready("notify")), WORKER, REPORT])))
    shop.run(15)
    assert "of 8 s exceeded: shop/web" in shop.state.releases["shop/2"].reason


def test_healthy_for_counts_from_readiness() -> None:
    shop = Shop(service("web", instances=2))
    shop.tell(deploy(release(2, [service("web", instances=2, ready=Ready("notify"))])))
    for name, first_version in (("web.2", "1.1"), ("web.1", "1.2")):
        shop.run(20)
        shop.tell(e.RunReady(shop.run_id(name)))
        shop.run(4.5)
        assert shop.is_upgrading and shop.versions()["shop/web.1"] == first_version
    shop.run(1)
    assert shop.current == 2


def test_a_rollback_never_starts_the_rejected_release_again() -> None:
    web = service("web", instances=2)
    shop = Shop(web)
    shop.tell(deploy(release(2, [web])))
    shop.run(9)
    shop.tell(e.SmokeTested(shop.run_id("web.1"), False, "HTTP 500"))
    shop.started.clear()
    shop.exit("web.2", 1)
    shop.run(30)
    assert shop.started == [("shop/web", "1.1")] * 2


def test_only_an_automatic_rollback_raises_an_alert() -> None:
    shop = Shop(MIGRATE, WEB)
    shop.tell(deploy(release(2, [MIGRATE, WEB])))
    shop.run(2 * UNDEPLOYED_S, FAILS)
    assert shop.alerts() == [
        "deployment of shop 1.2 failed and was rolled back to 1.1: shop/migrate failed: exited with status 1"
    ]
    cancel = e.UpgradeControlled("shop", "cancel", "pat")
    for events in ([deploy(release(3, [MIGRATE, WEB]))], [return_to(1)], [deploy(release(4, [MIGRATE, WEB])), cancel]):
        shop.tell(*events)
        shop.run(30)
        assert not shop.alerts()


def test_the_alert_for_a_failed_first_deployment_expires() -> None:
    shop = Shop(service("web", ready=Ready("notify", within_s=5.0)))
    assert "failed and the app is not running" in shop.alerts()[0]
    shop.run(UNDEPLOYED_S)
    assert not shop.alerts()


def test_a_deployment_that_pauses_on_failure_raises_an_alert() -> None:
    shop = Shop(MIGRATE)
    shop.tell(deploy(release(2, [replace(MIGRATE, upgrade=Upgrade(1, on_failure="pause"))])))
    shop.run(5, FAILS)
    assert [fault.id for fault in paused_faults(shop.state)] == ["paused:shop"]


@pytest.mark.parametrize("lost", ["never", "before", "during", "after"])
def test_other_nodes_wait_for_the_node_of_the_migration(lost: str) -> None:
    cluster = ModelCluster(1)
    for number in (1, 2):
        cluster.come_to_rest()
        migrate = replace(MIGRATE, node=NodeChoice(names=("n3",)), content=str(number))
        cluster.deploy(number, {"migrate": PlacedUnit.of(migrate, 1), "web": PlacedUnit(node=NodeChoice(every=True))})
    for _ in range(60):
        phases = {"before": True, "during": cluster.nodes["n3"].busy, "after": cluster.nodes["n1"].busy}
        if phases.get(lost) and "n3" in cluster.living:
            cluster.is_gone("n3")
        cluster.turn()
        assert cluster.nodes["n3"].release == 2 or not (cluster.nodes["n1"].busy or cluster.nodes["n2"].busy)
    app = cluster.cluster.apps["a"]
    assert (app.current, app.rollout) == (2 if lost in ("never", "after") else 1, None)
