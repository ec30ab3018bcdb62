"""A field alone gives a new setting its digests, plan and storage. Subclasses stand for a later version."""

from typing import Annotated

import pytest
from msgspec.structs import replace

from headworks.config import plan
from headworks.config.loading import load
from headworks.model.codec import decode_state, encode_entry
from headworks.model.digests import config_digest, run_digest
from headworks.model.keys import PLATFORM_KEY, spec_key
from headworks.model.restarts import IN_PLACE
from headworks.model.scheduling.triggers import Manual, OnStart
from headworks.model.specs import PlatformSpec, TopicSpec, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.state import State
from headworks.model.supervision.proxy import ServiceProxy
from headworks.model.supervision.resource_limits import ResourceLimits
from support.tidy import ROOT

UNIT = UnitSpec("main", "web", "service", ("serve",), "/")


class LaterLimits(ResourceLimits, frozen=True):
    sample_run: bool = True
    sample_live: Annotated[float, IN_PLACE] = 1.5


class LaterTopic(TopicSpec, frozen=True):
    sample: int = 0


class LaterPlatform(PlatformSpec, frozen=True):
    sample: int = 0


def platform(**settings) -> PlatformSpec:
    return PlatformSpec("plant", {"main/web": replace(UNIT, **settings)})


@pytest.mark.parametrize(
    ("settings", "step"), [({}, "none"), ({"sample_run": False}, "restart"), ({"sample_live": 0.0}, "reload")]
)
def test_a_nested_setting_counts_only_while_it_is_set(settings: dict, step: str) -> None:
    released = platform(resources=ResourceLimits(pids=10))
    unset = platform(resources=LaterLimits(pids=10))
    new = platform(resources=LaterLimits(pids=10, **settings))
    assert plan(unset, new).changes[0].step == step
    assert (run_digest(new.units["main/web"]) != run_digest(released.units["main/web"])) == (step == "restart")
    assert (config_digest(new) != config_digest(released)) == bool(settings)


def test_topic_and_platform_settings_count_only_while_they_are_set() -> None:
    released = PlatformSpec("plant", {}, topics={"t": TopicSpec("t")})
    unset = LaterPlatform("plant", {}, topics={"t": LaterTopic("t")})
    assert config_digest(unset) == config_digest(released)
    for change in ({"sample": 1}, {"topics": {"t": LaterTopic("t", sample=1)}}):
        assert config_digest(replace(unset, **change)) != config_digest(released)


def test_triggers_without_fields_differ_by_their_kind() -> None:
    assert config_digest(platform(triggers=(Manual(),))) != config_digest(platform(triggers=(OnStart(),)))


def test_the_digests_of_this_format_are_fixed() -> None:
    """Homes store them. Other values need a migration, or else an update restarts every unit."""
    stage = StageSpec("in", ("out",), sql="select 1", window_s=60.0, wiring={"a": "b"})
    spec = platform(env={"B": "2", "A": "1"}, stage=stage, timeout_s=5.0)
    assert (run_digest(spec.units["main/web"]), config_digest(spec)) == (
        "be8e6689bb258d2e",
        "431eed77c97810f69270676b224f67c7",
    )


@pytest.mark.parametrize("example", ["reference", "station"])
def test_a_stored_configuration_has_the_digests_of_its_file(example: str) -> None:
    spec = load(ROOT / "examples" / example).spec
    keys = [PLATFORM_KEY, *map(spec_key, spec.units)]
    stored = decode_state((key, encode_entry(State(spec), key)) for key in keys).spec
    assert stored == spec and config_digest(stored) == spec.digest
    assert list(map(run_digest, stored.units.values())) == list(map(run_digest, spec.units.values()))


def test_the_plan_reports_no_restart_for_a_new_hold_time() -> None:
    old, new = (platform(proxy=ServiceProxy("127.0.0.1", 80, hold_s=hold_s)) for hold_s in (60.0, 5.0))
    assert run_digest(old.units["main/web"]) == run_digest(new.units["main/web"])
    assert plan(old, new).changes[0].step == "reload"
    assert plan(platform(proxy=ServiceProxy("127.0.0.1", 80)), new).changes[0].step == "restart"
