"""A declaration alone gives a new setting its digests, plan and home format. Subclasses stand for a later version."""

from typing import Annotated, Literal

import msgspec
import pytest
from msgspec.structs import replace

from headworks.config import plan
from headworks.config.required_format import required_format
from headworks.model.compatibility import NewValues, Since
from headworks.model.digests import config_digest, run_digest
from headworks.model.scheduling.triggers import Manual
from headworks.model.specs import PlatformSpec, Probe, TopicSpec, UnitSpec
from headworks.model.supervision.proxy import ServiceProxy
from headworks.model.supervision.resource_limits import ResourceLimits

UNIT = UnitSpec("main", "web", "service", ("serve",), "/")


class LaterLimits(ResourceLimits, frozen=True):
    sample_run: Annotated[bool, Since("0.4.0", restarts=True, ignorable=False)] = True
    sample_live: Annotated[float, Since("0.4.0", restarts=False, ignorable=True)] = 1.5


class LaterProbe(Probe, frozen=True):
    kind: Annotated[Literal["tcp", "sample"], NewValues("0.4.0", ("sample",))]


class LaterTrigger(msgspec.Struct, frozen=True, tag="sample"):
    pass


class LaterUnit(UnitSpec, frozen=True):
    triggers: Annotated[tuple[Manual | LaterTrigger, ...], NewValues("0.4.0", ("sample",))] = ()


class LaterTopic(TopicSpec, frozen=True):
    sample: Annotated[int, Since("0.4.0", restarts=False, ignorable=False)] = 0


class LaterPlatform(PlatformSpec, frozen=True):
    sample: Annotated[int, Since("0.4.0", restarts=False, ignorable=False)] = 0


def platform(**settings) -> PlatformSpec:
    return PlatformSpec("plant", {"main/web": replace(UNIT, **settings)})


@pytest.mark.parametrize(
    ("settings", "step", "format"),
    [({}, "none", 4), ({"sample_run": False}, "restart", 6), ({"sample_live": 0.0}, "reload", 4)],
)
def test_a_nested_setting_counts_only_while_it_is_set(settings: dict, step: str, format: int) -> None:
    released = platform(resources=ResourceLimits(pids=10))
    unset = platform(resources=LaterLimits(pids=10))
    new = platform(resources=LaterLimits(pids=10, **settings))
    assert plan(unset, new).changes[0].step == step
    assert (run_digest(new.units["main/web"]) != run_digest(released.units["main/web"])) == (step == "restart")
    assert (config_digest(new) != config_digest(released)) == bool(settings)
    assert required_format([new])[0] == format


def test_topic_and_platform_settings_count_only_while_they_are_set() -> None:
    released = PlatformSpec("plant", {}, topics={"t": TopicSpec("t")})
    unset = LaterPlatform("plant", {}, topics={"t": LaterTopic("t")})
    assert config_digest(unset) == config_digest(released)
    assert required_format([unset]) == (3, "")
    for owner, change in {
        "the platform": {"sample": 1},
        "topic t": {"topics": {"t": LaterTopic("t", sample=1)}},
    }.items():
        assert config_digest(replace(unset, **change)) != config_digest(released)
        assert required_format([replace(unset, **change)]) == (6, owner)


def test_new_literals_and_tags_raise_the_format() -> None:
    unit = LaterUnit("main", "web", "service", ("serve",), "/", triggers=(Manual(),), health=LaterProbe("tcp", "80"))
    assert required_format([unit])[0] == 3
    assert required_format([replace(unit, health=LaterProbe("sample", "80"))])[0] == 6
    assert required_format([replace(unit, triggers=(Manual(), LaterTrigger()))])[0] == 6


def test_the_plan_reports_no_restart_for_a_new_hold_time() -> None:
    old, new = (platform(proxy=ServiceProxy("127.0.0.1", 80, hold_s=hold_s)) for hold_s in (60.0, 5.0))
    assert run_digest(old.units["main/web"]) == run_digest(new.units["main/web"])
    assert plan(old, new).changes[0].step == "reload"
