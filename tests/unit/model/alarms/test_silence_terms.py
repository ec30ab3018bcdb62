"""A silence takes search terms, but covers only whole names."""

import pytest

from headworks.errors import Refused
from headworks.model.alarms.alerts import Problem
from headworks.model.alarms.controls import Silence, SilenceIndex, matches_alert, shown_id
from headworks.model.alarms.silence_terms import Plant, PlantDevice
from headworks.model.signals.devices import DeviceGroup, device_id

DISTRICTS = {
    "pump-1": "Old town", "pump-3": "Harbour", "pump-10": "Harbour", "pump-12": "Old", "Kühler 2": "Harbour",
    "ns=2;s=Belt": "Old", "Tank": "Old", "tank": "Old",
}  # fmt: skip
PLANT = Plant(
    [Problem(f"rule:high-level:{key}", "", labels={"district": DISTRICTS[key]}) for key in ("pump-1", "pump-10")],
    [PlantDevice(key, device_id("main/in", key), {"district": name}, "raw") for key, name in DISTRICTS.items()],
    {"high-level": ["raw"], "high-level-2": ["other"], "web": ["raw"]},
    ["main/web", "main/in"],
)


@pytest.mark.parametrize(
    ("terms", "pattern", "labels"),
    [
        ("high-level", "rule:high-level:*", ()),
        ("High-Level", "rule:high-level:*", ()),
        ("rule:high-level", "rule:high-level:*", ()),
        ("Pump-3", "pump-3", ()),
        ("PUMP-1*", "pump-1*", ()),
        ("kuhler 2", "Kühler 2", ()),
        ("district=Harbour", "*", ("district=Harbour",)),
        ("District=old town", "*", ("district=Old town",)),
        ("district=Old town high-level", "rule:high-level:*", ("district=Old town",)),
        ("district!=harbour", "*", ("district!=Harbour",)),
        ("district=New town", "*", ("district=New town",)),
        ("Pump-3 high-level", "rule:high-level:pump-3", ()),
        ("ns=2;s=Belt", "ns=2;s=Belt", ()),
        ("colour!=red", "colour!=red", ()),
        ("web", "web", ()),
        ("Tank", "Tank", ()),
        ("pump", "pump", ()),
        ("*@edge-1", "*@edge-1", ()),
        ('""', '""', ()),
        ('"" district=Old', "*", ("district=Old",)),
    ],
)
def test_terms_resolve_to_the_names_of_the_plant(terms: str, pattern: str, labels: tuple[str, ...]) -> None:
    assert PLANT.resolve(terms) == (pattern, labels)
    assert PLANT.resolve(pattern, labels) == (pattern, labels)  # the dialog saves what it has previewed


@pytest.mark.parametrize("terms", ["TANK", "WEB", "district!=Harbor"])
def test_doubtful_terms_are_refused(terms: str) -> None:
    with pytest.raises(Refused):
        PLANT.resolve(terms)


@pytest.mark.parametrize(
    ("terms", "alerts", "devices", "rules", "units"),
    [
        ("Pump-1", ["rule:high-level:pump-1"], ["pump-1"], [], []),
        ("high-level", ["rule:high-level:pump-1", "rule:high-level:pump-10"], [], ["high-level"], []),
        ("high-level district=harbour", ["rule:high-level:pump-10"], ["Kühler 2", "pump-10", "pump-3"], [], []),
        ("high-level-2 district=harbour", [], [], [], []),
        ("high-level pump-3", [], ["pump-3"], [], []),
        ("web", [], [], [], ["web"]),
        ("pump", [], [], [], []),
    ],
)
def test_coverage(terms: str, alerts: list[str], devices: list[str], rules: list[str], units: list[str]) -> None:
    pattern, labels = PLANT.resolve(terms)
    coverage = PLANT.coverage(Silence("", pattern, 0, 1, labels=labels, within=pattern))
    assert (coverage.alerts.names, coverage.devices.names) == (alerts, devices)
    assert (coverage.rules.names, coverage.units.names) == (rules, units)


def test_only_a_new_silence_of_a_rule_covers_its_alarm_without_a_key() -> None:
    new = SilenceIndex([Silence("", "rule:hot:*", 0, 1, rule="hot")])
    assert new.find("rule:hot") and new.find("rule:hot:a") and not new.find("rule:hot-2")
    assert not SilenceIndex([Silence("", "rule:hot:*", 0, 1)]).find("rule:hot")
    assert not SilenceIndex([Silence("", "hot", 0, 1), Silence("", "A", 0, 1)]).find("rule:hot:a")


@pytest.mark.parametrize(
    ("patterns", "count", "until_at"),
    [
        (["sud-*"], 2, 1),
        (["sud-*@edge"], 2, 1),
        (["sud-2", "sud-1"], 2, 1),
        (["sud-1", "sud-2", "in"], 2, 3),
        (["sud-1"], 2, None),
        (["sud-*"], 30, 1),
        (["s*"], 30, 1),
        (["sud-1", "sud-2", "sud-?", "sud-1*", "*-", "sud-"], 30, None),
    ],
)
def test_a_gateway_is_silent_while_all_its_devices_are(patterns: list[str], count: int, until_at: int | None) -> None:
    index = SilenceIndex([Silence("", pattern, 0, end) for end, pattern in enumerate(patterns, 1)], "edge")
    problem = Problem("gateway:main/in:plc:502", "", devices=DeviceGroup(("sud-1", "sud-2"), count, prefix="sud-"))
    silence = index.find(problem.about, problem)
    assert (silence and silence.until_at) == until_at


def test_the_end_of_a_silence_spares_the_alerts_that_another_covers() -> None:
    wide, narrow = Silence("1", "pump-1*", 0, 1), Silence("2", "pump-1", 0, 1)
    assert PLANT.still_silenced(wide, [wide, narrow]).names == ["rule:high-level:pump-1"]
    assert not PLANT.still_silenced(wide, [wide]).count


@pytest.mark.parametrize(
    ("id", "shown"),
    [
        ("gateway:main/pumps:plc:502", "gateway:pumps:plc:502"),
        ("device:shop/in:main/a", "device:shop/in:main/a"),
        ("rule:high-level:S%C3%BCd-4", "rule:high-level:Süd-4"),
    ],
)
def test_the_displayed_id_selects_its_alert(id: str, shown: str) -> None:
    assert shown_id(id) == shown and matches_alert(shown, id)
