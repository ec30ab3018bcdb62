"""A stage that loses its position is refused, even if the options of its target change too."""

import pytest

from headworks.errors import Refused
from headworks.model.alarms.rules import RuleSpec
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.system.requests.renamed_stages import check_renamed


def units(name, target, **settings):
    stage = StageSpec("raw", (target,), **settings)
    return {f"main/{name}": UnitSpec("main", name, "service", ("x",), "/plant", stage=stage)}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("postgresql://u@h/d?table=r&retention=30d", "postgresql://u@h/d?retention=4d&table=r"),
        ("${secret:db}?table=r", "${secret:db}?table=r&retention=4d"),
        ("sqlite:a?table=r&retention=4d", "sqlite:a?table=r"),
        ("parquet:a/", "parquet:a/?merge=daily&retention=4d"),
        ("sqlite:./a?table=r", "sqlite:/plant/a?table=r"),
        ("postgres://127.0.0.1:5432/d?table=r", "postgresql://localhost/d?table=r"),
        ("parquet:a/?every=1s", "parquet:a?every=2s"),
        ("s3://b/p?region=r&endpoint=http://h", "s3://b/p?endpoint=http://h&region=r&partition=date"),
    ],
)
def test_other_options_do_not_hide_a_rename(old, new):
    with pytest.raises(Refused, match="cannot replace the stage a with b"):
        check_renamed(units("a", old), units("b", new))
    with pytest.raises(Refused, match="cannot change `formerly` of b") as refused:
        check_renamed(units("b", old, formerly="a"), units("b", new))
    assert "`formerly: a`" in refused.value.hint
    for accepted in (units("a", new), units("b", new, formerly="a"), units("b", new, start="newest")):
        check_renamed(units("a", old), accepted)


@pytest.mark.parametrize(
    ("old", "new", "sql"),
    [
        ("sqlite:a?table=r", "sqlite:a?table=s", ""),
        ("sqlite:a?table=r", "sqlite:/a?table=r", ""),
        ("postgresql://h/d?table=r", "postgresql://h:5433/d?table=r", ""),
        ("sqlite:a?table=r&upsert=id", "sqlite:a?upsert=id&table=r", ""),
        ("s3://b/p?endpoint=http://h", "s3://b/p?endpoint=http://i", ""),
        ("http://h/write?retention=1d", "http://h/write?retention=2d", ""),
        ("parquet:a?every=1s", "parquet:a?every=2s", "select 1 as other"),
    ],
)
def test_a_replacement_that_repeats_nothing_is_accepted(old, new, sql):
    check_renamed(units("a", old), units("b", new, sql=sql))


@pytest.mark.parametrize("source", ["modbus://plc/1?every=1s", "opc.tcp://plc?sample=1s"])
def test_a_rename_does_not_change_the_key_of_a_device_by_accident(source):
    def poller(name, option="", **settings):
        stage = StageSpec(source + option, ("readings",), **settings)
        return {f"main/{name}": UnitSpec("main", name, "service", ("x",), "/plant", stage=stage)}

    for renamed in (poller("meter"), poller("meter", formerly="device")):
        with pytest.raises(Refused, match="from device to meter by renaming") as refused:
            check_renamed(poller("device"), renamed)
        assert "`name=device`" in refused.value.hint
    check_renamed(poller("device"), poller("meter", "&name=device"))
    check_renamed(poller("device", "&name=tank"), poller("meter", "&name=tank", formerly="device"))
    check_renamed(poller("meter", formerly="device"), poller("meter", formerly="device"))

    def rule(key):
        stage = StageSpec("readings", ("alerts.high",), rule=RuleSpec("high", "kw > 1", key=key))
        return {"main/alert-high": UnitSpec("main", "alert-high", "service", ("x",), "/plant", stage=stage)}

    for before, after in ((poller("device"), "&name=meter"), (poller("meter", "&name=device"), "")):
        with pytest.raises(Refused, match="the rule high would miss them"):
            check_renamed(before | rule("dev*"), poller("meter", after) | rule("dev*"))
        for key in ("meter", "*e*", ""):
            check_renamed(before | rule("dev*"), poller("meter", after) | rule(key))
