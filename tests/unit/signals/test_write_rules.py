"""The rules that permit a write: its range, its daily limit, its digits, and the run that requests it."""

import pytest
from msgspec.structs import replace

from headworks.errors import Refused
from headworks.model.changes import ChangeRecord
from headworks.model.signals.writes import DeviceWrite, WritableField
from headworks.model.stage.specs import StageSpec
from headworks.model.state import Now, Run
from headworks.signals.writable_readings import WritableReadings
from headworks.signals.write_access import app_refusal, confining_app, lateness_refusal
from headworks.signals.write_limits import count_refusal, rounding_refusal, typed_value, value_refusal
from headworks.system.changes.recorder import _routine_kind

RUN = Run("shop/setback#3", 3, "cron", "", 1, intended_at=10.0)


@pytest.mark.parametrize(
    ("limits", "permitted", "refused", "text"),
    [
        (WritableField(0, 1.5), [0, 0.0, 1, 1.5], [-1e-9, 1.5000001, True, False, "1", float("nan")], "0 to 1.5"),
        (WritableField(values=(True,)), [True], [False, 1, 1.0, "true"], "true"),
        (WritableField(values=(0, 2)), [0, 2, 2.0], [1, False, "2"], "0, 2"),
        (WritableField(16, 24, ("release",)), [16, "release"], [15, "Release"], "16 to 24, release"),
        (WritableField(0, 2**53), [2**53], [2**53 + 1], f"0 to {2**53}"),
        (WritableField(min=0), [], [1], ""),
        (WritableField(max=2), [], [1], ""),
    ],
)
def test_only_declared_values_are_permitted(limits, permitted, refused, text):
    assert [value_refusal(limits, value) for value in permitted] == [""] * len(permitted)
    assert {value_refusal(limits, value) for value in refused} == {f"`writable` permits only {text}"}


def test_the_daily_limit_permits_exactly_its_number():
    limits = WritableField(per_day=3)
    assert count_refusal(limits, 2) == ""
    assert "limit of 3" in count_refusal(limits, 3) and count_refusal(limits, 4)


def test_a_number_must_keep_all_its_digits():
    for text, value in (("0.1", 0.1), ("74.50", 74.5), ("1e3", 1000.0), ("9" * 30, int("9" * 30)), ('"a"', "a")):
        assert rounding_refusal(text, value) == ""
    for text in ("0.10000000000000000001", "9007199254740993.0", "1e-999", f"1e-{'9' * 30}"):
        assert "would be rounded" in rounding_refusal(text, float(text))


def test_a_run_may_start_up_to_a_minute_late_and_take_any_time():
    run = replace(RUN, nominal_at=1000.0, started_at=20.0)
    assert lateness_refusal(run, Now(20.0, 1060.0)) == lateness_refusal(run, Now(620.0, 1660.0)) == ""
    assert "started 61 s after" in lateness_refusal(run, Now(620.0, 1661.0))
    assert "started 3600 s after" in lateness_refusal(run, Now(20.0, 4600.0))  # after a suspend
    assert "started 61 s after" in lateness_refusal(replace(run, started_at=None), Now(20.0, 1071.0))
    assert lateness_refusal(RUN, Now(1e9, 1e9)) == ""
    assert lateness_refusal(None, Now(0.0, 0.0)) == "the run that requested it has ended"


def test_a_deployed_app_writes_only_through_its_own_stages():
    assert (confining_app(RUN), confining_app(replace(RUN, version="a1"))) == ("", "shop")
    assert app_refusal("", "main/plc") == app_refusal("shop", "shop/plc") == ""
    assert "app shop" in app_refusal("shop", "main/plc")


@pytest.mark.parametrize(
    ("source", "writable"),
    [
        ("modbus://plc/1", [("level", "value"), ("tank", "value"), ("tank", "level")]),
        ("opc.tcp://plc", [("level", "value"), ("level", "text")]),
        ("opc.tcp://plc?sample=1s", [("level", "value"), ("tank", "value")]),
    ],
)
def test_a_reading_has_only_the_limits_of_its_own_field(source, writable):
    fields = tuple((name, "") for name in ("level", "value", "tank.level"))
    limits = dict.fromkeys(("level", "value"), WritableField(0, 1))
    readings = WritableReadings(StageSpec(source, (), fields=fields, writable=limits))
    candidates = [("level", "value"), ("level", "text"), ("level", "status"), ("tank", "value"), ("tank", "level")]
    assert [candidate for candidate in candidates if readings.limits(*candidate)] == writable


def test_only_refused_writes_can_be_dropped_as_routine():
    write = DeviceWrite("a", 0.0, "unit main/setback", "plc", "level", 1)
    records = [
        ChangeRecord("a", 0.0, write.by, "values write", outcome, write=write)
        for outcome in ("done", "accepted", "interrupted", "refused")
    ]
    assert [_routine_kind(record) is not None for record in records] == [False, False, False, True]


@pytest.mark.parametrize(
    ("typed", "is_string", "value"),
    [
        ("74.50", False, 74.5), ("-18", False, -18), (".5", False, 0.5), ("7.45e1", False, 74.5), ("True", False, True),
        ("Off", False, False), ("release", False, "release"), (1.5, False, 1.5), ("1.10", True, "1.10"),
        ("true", True, "true"),
    ],
)  # fmt: skip
def test_a_typed_value_gets_the_type_of_its_field(typed, is_string, value):
    result = typed_value(typed, is_string=is_string)
    assert (result, type(result)) == (value, type(value))


@pytest.mark.parametrize(
    ("typed", "cause"),
    [("74,5", "decimal point"), ("22°C", "unit"), ("\N{MINUS SIGN}21", "`-`"), ("74.500000000000000001", "rounded")],
)
def test_an_ambiguous_or_inexact_number_is_refused(typed, cause):
    with pytest.raises(Refused, match=cause):
        typed_value(typed, is_string=False)
