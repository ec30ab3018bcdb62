"""The system process (`system/requests/validate.py`) accepts whatever `hw validate` (`config/`) accepts."""

import json
import tempfile
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from headworks.config import ConfigError, load
from headworks.model.limits import UNIT_BYTES_MAX
from headworks.model.specs import PlatformSpec
from headworks.model.state import Now, State
from headworks.system.requests import validate
from support.sizes import size

NOW = Now(1_777_896_000.0, 1000.0)


def taken(document: dict[str, Any]) -> PlatformSpec | None:
    """Return the configuration that both validators accept, or None if the reader rejects it."""
    with tempfile.TemporaryDirectory(prefix="hw-") as folder:
        path = Path(folder, "platform.yaml")
        path.write_text(json.dumps({"platform": "p", **document}), encoding="utf-8")
        try:
            spec = load(path).spec
        except ConfigError:
            return None
    validate.check_config(State(), spec, NOW, UNIT_BYTES_MAX)
    return spec


TIMES = st.sampled_from(["0", "1ms", "99ms", "100ms", "1s", "5m", "24h", "36500d"])
WORDS = st.sampled_from(["", "up", "(", "[", "é", r"\u00e9", "(?u)x", "a{99999999999}", "${x}", "${empty}", "${run}"])
KEYS = st.sampled_from(["/", "/user", "/user/", "/user/../x", "/platform", "/apps", "/_cs", "/a" * 20, "/" + "x" * 300])
PROBES = st.fixed_dictionaries({"tcp": st.just("80")}, optional={"every": TIMES, "timeout": TIMES}) | st.builds(
    lambda word: {"exec": [word]}, WORDS
)
READY = PROBES | st.fixed_dictionaries({"log": WORDS}, optional={"within": TIMES}) | TIMES.map(lambda s: {"alive": s})
CRONS = st.sampled_from(["* * * * *", "0 0 31 2 *", "H 4 * * *", "0 0 29 2 Mon", "0 0 1 1 * 2020", "0 0 0 1 1 * 1999"])
TRIGGERS = (
    st.fixed_dictionaries({"every": TIMES}, optional={"spread": TIMES, "missed_within": TIMES, "start_within": TIMES})
    | st.fixed_dictionaries({"cron": CRONS}, optional={"offset": st.integers(-60, 60), "nth": st.integers(-40, 40)})
    | st.builds(lambda key: {"change": key}, KEYS)
    | st.builds(lambda name, how: {"after": {name: how}}, st.sampled_from("abc"), st.sampled_from(["ready", "failed"]))
    | st.sampled_from([{"file": "in/*.csv"}, {"file": "/"}, {"data": {"topic": "t", "where": "value > 1"}}, "manual"])
)
UNITS = st.fixed_dictionaries(
    {"command": st.lists(st.sampled_from(["x", "", "${empty}", "${run}", "$$"]), min_size=1, max_size=2)},
    optional={
        "ready": READY,
        "health": PROBES,
        "trigger": TRIGGERS | st.lists(TRIGGERS, max_size=2),
        "depends_on": st.lists(st.sampled_from("abc"), max_size=2),
        "instances": st.sampled_from([1, 2, 10_000]),
        "stop": st.builds(lambda sign, time: {"signal": sign, "grace": time}, st.sampled_from(["RTMIN", 9, 64]), TIMES),
        "restart": st.fixed_dictionaries({"backoff": TIMES, "backoff_max": TIMES}, optional={"reset_after": TIMES}),
    },
)
NAMES = st.sampled_from(["a", "b", "c", "c" * 63, "c" * 64, "c" * 65])


@settings(max_examples=size("VALIDATION_EXAMPLES", 400, gate=100), deadline=None)
@given(st.dictionaries(NAMES, UNITS, max_size=3), st.dictionaries(NAMES, UNITS, max_size=3))
def test_configurations_that_pass_the_reader_pass_admission(services: dict[str, Any], tasks: dict[str, Any]) -> None:
    taken({"vars": {"empty": "", "x": "y"}, "topics": {"t": {}}, "services": services, "tasks": tasks})


def test_the_largest_allowed_configuration_is_admitted() -> None:
    minimal_unit = {"command": ["x"]}
    assert taken({"services": {"a" * 64: minimal_unit}}) is not None
    assert (
        taken({"services": {f"a{number}": {**minimal_unit, "instances": 10_000} for number in range(10)}}) is not None
    )
    assert taken({"services": {f"a{number}": {**minimal_unit, "instances": 10_000} for number in range(11)}}) is None
    assert taken({"services": {"a": {**minimal_unit, "env": {"X": "x" * 100_000}}}}) is not None
    assert taken({"services": {"a": {**minimal_unit, "env": dict.fromkeys("XYZ", "x" * 100000)}}}) is None


@pytest.mark.parametrize("period", ["1960-01-01..2027-01-02", "1960-01-01..1960-01-02"])
def test_a_blackout_may_begin_before_1970(period: str) -> None:
    task = {"command": ["x"], "trigger": {"cron": "0 4 * * *", "blackouts": ["early"]}}
    assert taken({"blackouts": {"early": period}, "tasks": {"a": task}}) is not None


@pytest.mark.parametrize("unit", [{"ready": {"log": ""}}, {"health": {"tcp": "80", "every": "10ms"}}])
def test_inadmissible_units_are_rejected_by_the_reader(unit: dict[str, Any]) -> None:
    assert taken({"services": {"a": {"command": ["x"], **unit}}}) is None
