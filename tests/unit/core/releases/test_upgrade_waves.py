"""Each wave of an upgrade mixes two releases, and every mixture satisfies the dependencies of its units."""

import msgspec

from headworks.core.releases.upgrade_waves import changed_units, units_in_wave, waves
from headworks.model.specs import UnitSpec
from support.releases import release, service, task


def _units(number: int, *units: UnitSpec, content: str = "") -> dict[str, UnitSpec]:
    return release(number, units, content=content).spec.units


def _versions(units: dict[str, UnitSpec]) -> dict[str, str]:
    return {unit.name: unit.version for unit in units.values()}


OLD = _units(1, service("feed", 1), service("api", 2, instances=2), service("worker", 3))
NEW = _units(2, service("feed", 1), service("api", 2, instances=2), service("worker", 3))


def test_units_change_in_the_order_of_their_sequence() -> None:
    assert waves(OLD, NEW) == (1, 2, 3)
    versions = [_versions(units_in_wave(OLD, NEW, wave)) for wave in range(-1, 4)]
    assert versions == [
        {"feed": "1.1", "api": "1.1", "worker": "1.1"},
        {"feed": "1.2", "api": "1.1", "worker": "1.1"},
        {"feed": "1.2", "api": "1.2", "worker": "1.1"},
        {"feed": "1.2", "api": "1.2", "worker": "1.2"},
        {"feed": "1.2", "api": "1.2", "worker": "1.2"},
    ]
    assert units_in_wave(OLD, NEW, -1) == OLD and units_in_wave(OLD, NEW, 3) == NEW


def test_units_are_added_and_removed_in_their_own_waves() -> None:
    new = _units(2, service("feed", 1), service("mail", 3))
    assert _versions(units_in_wave(OLD, new, 0)) == {"feed": "1.2", "api": "1.1", "worker": "1.1"}
    assert _versions(units_in_wave(OLD, new, 1)) == {"feed": "1.2", "worker": "1.1"}
    assert _versions(units_in_wave(OLD, new, 2)) == {"feed": "1.2", "mail": "1.2"}


def test_a_removed_unit_stays_until_its_dependents_are_upgraded() -> None:
    old = _units(1, service("db", 0), service("cache", 0, depends_on={"shop/db": "ready"}),
                 service("web", 1, depends_on={"shop/cache": "ready"}))  # fmt: skip
    new = _units(2, service("web", 1))
    assert _versions(units_in_wave(old, new, 0)) == {"db": "1.1", "cache": "1.1", "web": "1.1"}
    assert _versions(units_in_wave(old, new, 1)) == {"web": "1.2"}


def test_surge_adds_instances_only_while_the_unit_is_replaced() -> None:
    new = _units(2, service("feed", 1), service("api", 2, instances=2, surge=1), service("worker", 3))
    counts = [units_in_wave(OLD, new, wave)["shop/api"].instances for wave in range(-1, 4)]
    assert counts == [2, 2, 3, 2, 2]
    assert units_in_wave(OLD, new, 1, is_back=True)["shop/api"].instances == 2


def test_a_unit_with_the_same_files_and_settings_does_not_change() -> None:
    same = _units(1, service("feed", 0), task("migrate"), content="x")
    new = _units(2, service("feed", 0), task("migrate"), content="x")
    assert changed_units(same, new, 0) == set()
    edited = new | {"shop/feed": msgspec.structs.replace(new["shop/feed"], env={"LOG": "debug"})}
    assert changed_units(same, edited, 0) == {"shop/feed"}
    assert changed_units({}, new, 0) == {"shop/feed", "shop/migrate"}
