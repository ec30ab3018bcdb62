"""A renamed unit starts only after its predecessor has exited."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from headworks.core.apply_config import with_derived
from headworks.core.supervision.renamed_units import successors
from headworks.model import events as e
from headworks.model.specs import DataSpec, PlatformSpec, Probe, Publish, Ready, UnitSpec
from headworks.model.state import Exit, Instance, Run
from support.release_clock import Clock
from support.releases import deploy, release, return_to, service, task


class Draining(Clock):
    """Runs do not exit while `is_draining` is set."""

    is_draining = False

    def _next(self, unit: str, run: Run, fails: tuple[str, ...]) -> list[e.Event]:
        assert not {"shop/db", "shop/pg"} <= self.versions().keys()
        return [] if self.is_draining and run.pid and run.stop_at is not None else super()._next(unit, run, fails)

    def drain(self, event: e.Event, for_s: float = 30) -> set[str]:
        """Return the instances that run while stopped runs linger, then let those exit."""
        self.is_draining = True
        self.tell(event)
        self.run(for_s)
        running, self.is_draining = set(self.versions()), False
        self.run(60)
        return running


def stack(database: str) -> list[UnitSpec]:
    needs = {f"shop/{database}": "ready"}
    return [
        service(database, data=DataSpec("db")),
        task("migrate", 1, depends_on=needs),
        service("web", depends_on=needs),
    ]


@pytest.mark.parametrize(
    ("before", "after", "matches"),
    [
        ({}, {}, False),
        ({}, {"command": ("db",)}, True),
        ({}, {"command": ("db",), "env": {"PORT": "2"}}, False),
        ({"data": DataSpec("a")}, {"data": DataSpec("a/b")}, True),
        ({"data": DataSpec("a/b")}, {"data": DataSpec()}, True),
        ({"data": DataSpec("a")}, {"data": DataSpec("ab")}, False),
        ({"listen": {"a": "tcp://127.0.0.1:80"}}, {"listen": {"b": "tcp://127.0.0.1:80"}}, True),
        ({"listen": {"a": "tcp://127.0.0.1:0"}}, {"listen": {"a": "tcp://127.0.0.1:0"}}, False),
        ({"publish": Publish(80)}, {"publish": Publish(80)}, True),
        ({"ready": Ready("tcp", probe=Probe("tcp", "80"))}, {"ready": Ready("tcp", probe=Probe("tcp", "80"))}, True),
    ],
)
def test_renames_are_recognised_by_their_claims(before: dict[str, Any], after: dict[str, Any], matches: bool) -> None:
    old, new = release(1, [replace(service("db"), **before)]), release(2, [replace(service("pg"), **after)])
    assert successors(old.spec.units, new.spec.units) == ({"shop/db": {"shop/pg"}} if matches else {})


def test_a_database_is_renamed_despite_its_clients_and_a_drain_beyond_the_deadline() -> None:
    shop = Draining(*stack("db"))
    assert shop.drain(deploy(release(2, stack("pg"))), 400) == {"shop/db", "shop/web"}
    assert shop.versions() == {"shop/pg": "1.2", "shop/web": "1.2"}
    shop.tell(return_to(1))
    while shop.is_upgrading:
        shop.run(0.1)
    assert shop.versions() == {"shop/db": "1.1", "shop/web": "1.1"}
    assert shop.state.instances["shop/db"].status.value == "ready"


def test_a_failed_migration_restores_the_old_name() -> None:
    shop = Draining(*stack("db"))
    shop.tell(deploy(release(2, stack("pg"))))
    shop.run(30, ("shop/migrate",))
    assert shop.versions() == {"shop/db": "1.1", "shop/web": "1.1"}


def test_unrelated_units_do_not_wait_for_a_drain() -> None:
    shop = Draining(service("worker"))
    assert shop.drain(deploy(release(2, [service("web")]))) == {"shop/worker", "shop/web"}


def test_numbering_the_instances_counts_as_a_rename() -> None:
    shop = Draining(service("db", data=DataSpec()))
    assert shop.drain(deploy(release(2, [service("db", data=DataSpec(), instances=1)]))) == {"shop/db"}
    assert shop.versions() == {"shop/db.1": "1.2"}


def test_an_existing_unit_waits_for_a_directory_that_it_takes_over() -> None:
    shop = Draining(service("db", 5, data=DataSpec("x")), service("web"))
    web = shop.state.instances["shop/web"].run
    assert web is not None
    shop.tell(deploy(release(2, [service("web", data=DataSpec("x"))])))
    assert shop.drain(e.RunEnded(web.id, Exit(code=0), 1.0)) == {"shop/db"}
    assert shop.versions() == {"shop/web": "1.2"}


def test_a_rename_in_platform_yaml_waits_across_a_restart_of_the_system_process() -> None:
    platform = Draining()
    platform.is_draining = True
    for name in ("kv", "cache"):
        unit = replace(service("redis"), app="main", name=name, upgrade=None)
        platform.tell(e.ConfigApplied(PlatformSpec("p", {unit.full_name: unit})))
        platform.run(5)
    stored = msgspec.json.decode(msgspec.json.encode(dict(platform.state.instances)), type=dict[str, Instance])
    platform.state = with_derived(replace(platform.state, instances=stored, claim_holders={}))
    platform.run(5)
    assert platform.state.instances["main/cache"].reason == "its predecessor main/kv is still stopping"
    platform.is_draining = False
    platform.run(1)
    assert list(platform.versions()) == ["main/cache"]
