"""Where labels come from, and how rules, routes and silences select by them."""

import random
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest

from headworks.connector_api.lists.device_lists import pack
from headworks.core.alarms.notification_routes import withheld
from headworks.errors import Refused
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.controls import Silence, SilenceIndex
from headworks.model.label_selectors import device_selectors, fits_labels
from headworks.model.signals.devices import DeviceGroup, device_id, split_device_id
from headworks.model.specs import AlertRoute, AlertSettings, PlatformSpec
from headworks.model.stage.specs import StageSpec
from headworks.signals.labels import RecordSelector, label_candidates, topic_labels
from support.config import loaded_from

PLATFORM = """version: 2
platform: test
topics: {readings: {device_labels: site}}
stages:
  pumps: {from: "modbus://*/1", hosts: "csv:pumps.csv", fields: {running: coil 0}, to: readings}
  plc: {from: "opc.tcp://127.0.0.1", tags: "csv:tags.csv", to: readings}
  copy: {from: readings, to: derived}
"""
PROBLEMS = [
    Problem("device:main/in:p1", "", labels={"line": "1"}),
    Problem("device:main/in:p2@edge", "", labels={"line": "2"}),
    Problem("rule:hot:p2", "", labels={"line": "2"}, group="rule:hot:+"),
    Problem("rule:hot:+", ""),
    Problem("gateway:main/in:hub", "", devices=DeviceGroup.of({"p1": {"line": "1"}, "p2": {"line": "2"}})),
    Problem("stage-warning:main/one", "", devices=DeviceGroup.of({"p2": {}})),
    Problem("disk-reserve", ""),
]


@pytest.fixture
def spec(tmp_path: Path) -> PlatformSpec:
    (tmp_path / "pumps.csv").write_text("name,host,port,Line\np1,127.0.0.1,1,1\np2,127.0.0.1,2,2\np3,127.0.0.1,3,\n")
    (tmp_path / "tags.csv").write_text("name,node,device,unit,line,side\na,i=1,tank,m,2,in\nb,i=2,tank,m,2,out\n")
    return loaded_from(tmp_path, PLATFORM).spec


def test_a_derived_topic_inherits_columns_and_chosen_fields(spec: PlatformSpec) -> None:
    labels = topic_labels(spec.units.values(), spec.topics.values(), "derived")
    assert labels.of("p1", label_candidates(b'{"site": 7.0, "line": 9, "bar": 3}')) == {"site": "7", "line": "1"}
    assert labels.of("p3", {"site": None}) == {}
    assert labels.listed["tank"] == {"device": "tank", "line": "2"}
    assert labels.listed["tank.a"] == {"device": "tank", "line": "2", "side": "in"}


def test_the_options_of_a_plugins_devices_are_not_labels(spec: PlatformSpec) -> None:
    rows = pack([{"name": "s1", "host": "127.0.0.1", "password": "hunter22", "line": 2}])
    unit = msgspec.structs.replace(spec.units["main/pumps"], stage=StageSpec("plugin:scale://*", ("a",), devices=rows))
    assert topic_labels([unit], [], "a").of("s1", {"line": 2, "kg": 3}) == {"line": "2"}


def test_records_are_selected_by_their_list_or_their_last_label_field(spec: PlatformSpec) -> None:
    selector = RecordSelector(["line=2"], topic_labels(spec.units.values(), [], "derived").packed_for(["line=2"]))
    assert selector.selects("p2", b"1") and not selector.selects("p1", b'{"line": 2}')
    values = (b"{}", b'{"line": "2"}', b"\xff", b'{"line": 3}')
    assert [selector.selects("oven", value) for value in values] == [False, True, True, False]


@pytest.mark.parametrize(("selector", "routed"), [("line=2", [1, 2, 3, 4]), ("line!=2", [0, 4, 5]), ("!line", [5])])
def test_a_route_receives_an_alert_if_any_of_its_devices_matches(selector: str, routed: list[int]) -> None:
    settings = AlertSettings(to=("chat", "url"), routes=(AlertRoute(("url",), labels=(selector,)),))
    waiting = withheld({problem.about: Alert(problem, 0, 0, 0) for problem in PROBLEMS}, settings, "url", 0)
    assert [index for index, problem in enumerate(PROBLEMS) if problem.about not in waiting] == routed


@pytest.mark.parametrize(
    ("pattern", "labels", "silenced"),
    [
        ("*", ("line=2",), [1, 2]),
        ("*", ("line!=2",), [0, 5]),
        ("*", ("line",), [0, 1, 2, 4]),
        ("rule:*", ("line=2",), [2]),
        ("p2", (), [1, 2, 5]),
        ("in", (), [0, 1, 4]),
        ("stage-warning:main/in", (), [0, 1, 4]),
    ],
)
def test_a_silence_must_cover_all_devices_of_an_alert(
    pattern: str, labels: tuple[str, ...], silenced: list[int]
) -> None:
    silences = SilenceIndex([Silence("id", pattern, 0, 1, labels=labels, within=pattern)])
    assert [index for index, problem in enumerate(PROBLEMS) if silences.find(problem.about, problem)] == silenced


@pytest.mark.parametrize("selector", ["line=2,site=a", "line=", "!line=2", "", "a=" + "x" * 300])
def test_a_malformed_selector_is_refused_also_from_another_node(selector: str) -> None:
    with pytest.raises(msgspec.ValidationError, match="cannot select devices"):
        msgspec.convert({"id": "a", "pattern": "a", "from_at": 0, "until_at": 1, "labels": [selector]}, Silence)


def test_random_keys_survive_their_ids_and_groups_agree_with_their_devices() -> None:
    chance = random.Random(1)
    for _ in range(1000):
        text = "".join(chance.choices("aab==! ,:@+/%ü", k=chance.randint(1, 4)))
        assert split_device_id(f"{device_id('app/in', text)}@edge") == ("app/in", text)
        devices = {key: {chance.choice("ab"): chance.choice("ab")} for key in "xy"}
        with suppress(Refused):
            selectors, group = device_selectors([text]), DeviceGroup.of(devices)
            matches = [fits_labels(selectors, labels) for labels in devices.values()]
            assert (group.may_fit(selectors), group.all_fit(selectors)) == (any(matches), all(matches))
