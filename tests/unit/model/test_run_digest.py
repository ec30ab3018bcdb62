"""The settings whose change restarts a unit. `test_new_settings.py` pins the digests."""

import msgspec

from headworks.config import plan
from headworks.model.cluster.placement import NodeChoice
from headworks.model.digests import run_digest
from headworks.model.specs import PlatformSpec, UnitSpec


def test_the_directory_of_a_release_counts_but_the_placement_does_not() -> None:
    unit = UnitSpec("main", "web", "service", ("sleep", "86400"), "/srv/web", env={"A": "1"})
    assert run_digest(msgspec.structs.replace(unit, release="/srv/releases/2")) != run_digest(unit)
    elsewhere = msgspec.structs.replace(unit, node=NodeChoice(), exclusive=True, lease_s=6.0, here=(2,))
    assert run_digest(elsewhere) == run_digest(unit), "where its siblings run is no reason for a restart"


def test_a_release_restarts_only_changed_units() -> None:
    """`version` is the release name, and `content` identifies the files that a unit uses."""
    old = UnitSpec("shop", "api", "service", ("./api",), "${version_dir}", version="1.3", content="a")
    new = msgspec.structs.replace(old, version="1.4")
    assert run_digest(new) == run_digest(old) and plan(_platform(old), _platform(new)).changes[0].step == "none"
    changed = msgspec.structs.replace(new, content="b")
    assert run_digest(changed) != run_digest(old)
    (change,) = plan(_platform(old), _platform(changed)).changes
    assert change.step == "restart" and change.why == ("files changed",)


def _platform(unit: UnitSpec) -> PlatformSpec:
    return PlatformSpec("plant", {unit.full_name: unit})
