"""The parts of `hw init --from` that need no device: URLs, tag lists, kinds of MQTT messages, and the written file."""

import csv
import json
import random
import re
from pathlib import Path

import pytest

from headworks import extras
from headworks.config import Checks, ConfigError, load
from headworks.connector_api.discovery import FoundPoint
from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.registry import parse_address
from headworks.connectors.mqtt.declaration import filters_in, overlap
from headworks.connectors.mqtt.runtime.discovery import group_by_kind
from headworks.errors import Refused
from headworks.foundation import installer
from headworks.operations.first_chart.device_url import lacks_password, parse_url, with_password, without_passwords
from headworks.operations.first_chart.drafting import InitOrder, draft_platform
from headworks.operations.first_chart.panels import Chart, FirstReading, choose_charts
from headworks.operations.first_chart.platform_text import StageDraft, platform_text
from headworks.operations.first_chart.tag_lists import discovered_list, given_list
from headworks.records.sql.record_query import RecordQuery
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.streams.log.record_batch import Record
from support.docs import ROOT

ODD = [
    *("=1+1", "@SUM(A1)", "a;=1", '"', "#N/A", "# note", "spare", "quality", "", " ", "0.1 V", "2024-01-02", "null"),
    *("${env:HOME}", "$${x}", "a: b", "{x}, [y]", "a\nb: c", "\x1b[31m", "\u2028", "温度", "on", "1e3", "x" * 300, "'"),
]


@pytest.mark.parametrize(
    ("url", "written", "password"),
    [
        ("mqtts://a:p%2Fw@hub/x@y", "mqtts://a:${secret:device-password-2}@hub/x@y", "p/w"),
        ("mqtt://a:p@w:${x}@hub?insecure=true", "mqtt://a:${secret:device-password-2}@hub/#?insecure=true", "p@w:${x}"),
        ("plugin:scale://hub?token=abcdefgh", "plugin:scale://hub?token=${secret:device-password-2}", "abcdefgh"),
        ("mqtt://hub/${x}?qos=0", "mqtt://hub/$${x}?qos=0", None),
        ("mqtt://hub?qos=0", "mqtt://hub/#?qos=0", None),
    ],
)
def test_passwords_become_secrets_with_unused_names(url: str, written: str, password: str | None) -> None:
    secrets = dict[str, str]()
    assert without_passwords(parse_url(url).text, secrets, {"device-password"}) == written
    assert secrets.get("device-password-2") == password


def test_a_password_is_not_sent_to_a_device_unencrypted() -> None:
    with pytest.raises(Refused, match=r"use mqtts://; or append `\?insecure=true`"):
        parse_url("mqtt://a:hunter2@hub")


@pytest.mark.parametrize(
    "url",
    ["", "readings", "http://a:hunter2@hub/", "mqtt://a:hunter2/x@hub", "mqtt://a:hunter2?@hub", "mqtt://a:hunter2@/x"],
)
def test_an_invalid_url_is_refused_without_its_password(url: str) -> None:
    with pytest.raises(Refused, match="cannot use the URL") as refusal:
        parse_url(url)
    assert "hunter2" not in refusal.value.message + refusal.value.hint


def test_a_prompted_password_is_encoded_and_certificates_are_absolute() -> None:
    assert lacks_password("mqtts://a@hub/#") and not lacks_password("mqtts://hub/a@b")
    url = parse_url(with_password("mqtts://a@hub/#?ca=ca.pem", "/?#"))
    assert url.address.place.startswith("mqtts://a:%2F%3F%23@hub")
    assert url.address.options["ca"] == str(Path("ca.pem").absolute())


def test_a_missing_extra_gets_the_usual_hint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(installer.OPT_OUT, "0")
    monkeypatch.setattr(extras, "is_installed", lambda _: False)
    with pytest.raises(Refused, match="the extra `opcua` is not installed") as refusal:
        draft_platform(print, InitOrder("opc.tcp://127.0.0.1:1", None, 1, "plant", tmp_path, tmp_path))
    assert refusal.value.hint == installer.install_command("opcua")


def test_errors_in_a_given_list_name_its_lines(tmp_path: Path) -> None:
    (tmp_path / "list.csv").write_text("name,table,address,type\nlevel,holding,1,nonsense\n")
    assert given_list(f"{tmp_path}/list.csv", tmp_path).is_in_place
    with pytest.raises(Refused) as refusal:
        draft_platform(
            print, InitOrder("modbus://127.0.0.1:1/1", f"{tmp_path}/list.csv", 1, "plant", tmp_path, tmp_path)
        )
    assert "line 2 of list.csv" in refusal.value.hint


@pytest.mark.parametrize(
    ("url", "column", "address"),
    [("opc.tcp://plc", "node", "ns=2;s=a,%d"), ("plugin:scale://plc", "address", "TT%d")],
)
def test_text_from_a_device_stays_text(tmp_path: Path, url: str, column: str, address: str) -> None:
    _, parsed, connector = parse_url(url)
    points = [FoundPoint(text, {column: address % n, "unit": text, "description": text}) for n, text in enumerate(ODD)]
    unwritable = FoundPoint("padded", {column: "s=a\n"})
    tags, skipped = discovered_list("plc", [*points, points[0], unwritable], parsed, connector)
    assert tags and connector.tags and skipped == ["padded"]
    (tmp_path / tags.file).write_bytes(tags.content)
    cells = [cell for row in csv.reader(tags.content.decode("utf-8-sig").splitlines()) for cell in row]
    assert not [cell for cell in cells if cell.startswith(("=", "@", "+", "-")) or ";=" in cell]
    for start in range(0, len(ODD), 12):
        charts = [Chart("level", text, text, text) for text in ODD[start : start + 12]]
        text = platform_text("on", [StageDraft("123", url, "".join(ODD[start:]), tags)], charts)
        (tmp_path / "platform.yaml").write_text(text)
        loaded = load(tmp_path)
        stage = loaded.spec.units["main/123"].stage
        assert stage and not loaded.warnings
        stored = [row[connector.tags.definition] for row in unpack(stage.tags)]
        assert stored == [point.cells[column] for point in points]
        assert [panel.key for panel in loaded.spec.dashboards[0].panels] == [chart.key for chart in charts] * 2


@pytest.mark.parametrize("seed", range(20))
def test_no_topic_is_read_by_two_stages_or_by_one_of_another_kind(seed: int) -> None:
    rng = random.Random(seed)
    payloads = [b"1.5", b"ON", b'{"a":1}', b'{"b":1}']
    topics = {"/".join(rng.choices(["a", "b", "c d", "?&%"], k=rng.randint(1, 3))) for _ in range(rng.randint(4, 30))}
    samples = {topic: [Record(topic.encode(), rng.choice(payloads))] for topic in sorted(topics)}
    discovery = group_by_kind(parse_address("mqtt://hub/#?client_id=mine&qos=0"), samples, 20)
    readers = dict.fromkeys(topics, 0)
    for device in discovery.devices:
        address = parse_url(device.source).address
        assert address.options.keys() - {"also"} == {"qos"}
        filters = filters_in(address.resource, address.options.get("also", ""))
        read = [topic for topic in topics if any(overlap(topic, chosen) for chosen in filters)]
        assert {samples[topic][0].value for topic in read} == {device.messages[0].value}
        readers |= {topic: readers[topic] + 1 for topic in read}
    assert set(readers.values()) == {1}


def test_charts_prefer_numbers_and_alternate_between_stages() -> None:
    readings = [
        FirstReading("a", "a", "on", True, ""),
        FirstReading("a", "a", "name", "x", ""),
        FirstReading("a", "a", "level", 1, "m"),
        FirstReading("a", "a", "flow", 1.5, ""),
        FirstReading("b", "b[1]", "value", 2, ""),
    ]
    assert [chart[:2] for chart in choose_charts(readings)[:3]] == [("level", "a"), ("value", "b[[]1]"), ("flow", "a")]
    assert [chart.field for chart in choose_charts(readings)[3:]] == ["on"]


def test_a_name_without_latin_letters_is_kept_as_the_description() -> None:
    _, parsed, connector = parse_url("logix://plc")
    tags, _ = discovered_list("plc", [FoundPoint("温度", {"address": "Temp", "type": "REAL"})], parsed, connector)
    (row,) = csv.DictReader(tags.content.decode("utf-8-sig").splitlines())
    assert (row["name"], row["description"]) == ("value", "温度")


@pytest.mark.parametrize("value", [-21.5, True])
def test_the_commented_rule_and_report_are_valid(tmp_path: Path, value: float) -> None:
    for key, field in [
        ("Filler.Celsius", "value"),
        ("", "order"),
        *((text, text) for text in ODD if text.isprintable()),
    ]:
        example = FirstReading("plc", key, field.replace(".", "").strip() or "level", value, key)
        text = platform_text("plant", [StageDraft("plc", "mqtt://hub/#")], (), zone="Europe/Berlin", example=example)
        (tmp_path / "platform.yaml").write_text(re.sub(r"(?m)^# (?=alerts:|reports:| )", "", text))
        spec = load(tmp_path).spec
        assert spec.zone == "Europe/Berlin" and spec.reports[0].name == "daily"
        rule = AlertRule(spec.units["main/alert-high"].stage.rule, "readings")
        normal, high = (False, True) if value is True else (value, value + 10)
        records = [Record(key.encode(), json.dumps({example.field: level}).encode()) for level in (normal, high)]
        assert [rule._sql.evaluate(record)[1].violates for record in records] == [0, 1]


def test_a_key_that_is_used_as_a_field_gets_the_form_that_works(tmp_path: Path) -> None:
    rules = "alerts: {rules: {hot: {topic: readings, when: Line1.Filler.Celsius > 90}}}"
    (tmp_path / "platform.yaml").write_text(f"platform: plant\ntopics: {{readings: {{}}}}\n{rules}")
    with pytest.raises(ConfigError) as refusal:
        load(tmp_path)
    assert "write `key: Line1.Filler.Celsius` and `value > 90`" in refusal.value.errors[0].hint


def test_the_hint_for_a_missing_extra_has_all_that_the_platform_lacks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(extras, "is_available", lambda _: False)
    with pytest.raises(ConfigError) as refusal:
        load(ROOT / "examples/station", checks=Checks(machine=True))
    (hint,) = {error.hint for error in refusal.value.errors if "is not installed" in error.message}
    assert all(package in hint for package in ("pymodbus", "pyarrow", "duckdb", "xlsxwriter"))


def test_a_file_of_several_devices_gets_a_remedy_that_works(tmp_path: Path) -> None:
    (tmp_path / "log.csv").write_text("meter,kwh\nm1,100\nm2,9000\nm1,101\n")
    draft = draft_platform(print, InitOrder(f"file:{tmp_path}/log.csv", None, 1, "plant", tmp_path, tmp_path))
    (query,) = re.findall("would be mixed; add `sql: (.*)`", "\n".join(draft.warnings))
    (result,) = RecordQuery(query).apply(Record(b"log", b'{"meter": "m2", "kwh": 9000}'))
    assert result.key == b"m2"
