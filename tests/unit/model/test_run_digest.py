"""The digest of a run's settings stays stable when later versions add unit fields."""

import msgspec

from headworks.config import plan
from headworks.model.cluster.placement import NodeChoice
from headworks.model.digests import config_digest, run_digest
from headworks.model.specs import PlatformSpec, UnitSpec


def test_the_run_digest_of_an_older_version_is_stable() -> None:
    """Otherwise an update would restart every service."""
    unit = UnitSpec("main", "web", "service", ("sleep", "86400"), "/srv/web", env={"A": "1"})
    assert run_digest(unit) == "e003811c7bd5f801"
    assert run_digest(msgspec.structs.replace(unit, release="/srv/releases/2")) != run_digest(unit)
    elsewhere = msgspec.structs.replace(unit, node=NodeChoice(), exclusive=True, lease_s=6.0, here=(2,))
    assert run_digest(elsewhere) == run_digest(unit), "where its siblings run is no reason for a restart"


def test_the_digest_is_stable_without_newer_settings() -> None:
    """Otherwise an update would report a changed file."""
    unit = UnitSpec("main", "web", "service", ("sleep", "86400"), "/srv/web", env={"A": "1"})
    assert config_digest(_platform(unit)) == "3ec3e81fe94bd5646bd8b77b3259ecba"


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
