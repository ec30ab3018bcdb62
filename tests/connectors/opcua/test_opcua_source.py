"""The OPC UA source against asyncua's server: types, times, restarts, replaced nodes and security."""

import json
import re
import subprocess
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from asyncua import ua
from asyncua.crypto.permission_rules import User, UserRole

from headworks.connector_api.lists.device_lists import pack
from headworks.connectors.opcua.runtime.source import preview
from headworks.errors import Unavailable
from headworks.model.alarms.rules import RuleSpec
from headworks.model.stage.positions import Position
from headworks.records.sql.rows import headers_column
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.transforms.transform import Sql
from support.opcua import NAMESPACE, add_folder, add_variable, opcua_server
from support.opcua_reader import RUNTIME, Read
from support.ports import free_port
from support.waiting import wait_for


@pytest.fixture(autouse=True)
def short_interruptions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{RUNTIME}.subscription.RESUME_S", 0.2)


@pytest.fixture(scope="module")
def plc() -> Iterator[tuple[int, Any]]:
    with opcua_server(port := free_port()) as server:
        yield port, server.nodes.objects


def test_nodes_are_browsed_and_their_types_converted(plc: tuple[int, Any], read: Read) -> None:
    port, folder = plc[0], add_folder(plc[1], "ns=2;s=Types", "Types")
    cases = {
        "single": (ua.Variant(230.1, ua.VariantType.Float), 230.1, None),
        "flag": (ua.Variant.from_python(True), 1, None),
        "counter": (ua.Variant(2**64 - 1, ua.VariantType.UInt64), None, "18446744073709551615"),
        "code": (ua.Variant.from_python("01067"), None, "01067"),
        "label": (ua.Variant.from_python(ua.LocalizedText("\x1b[2Jauto")), None, "\x1b[2Jauto"),
        "array": (ua.Variant.from_python([1.5, 2.5]), None, "[1.5,2.5]"),
        "data": (ua.Variant.from_python(b"\0\xff"), None, "AP8="),
        "nan": (ua.Variant.from_python(float("nan")), None, None),
    }
    for name, (variant, _, _) in cases.items():
        add_variable(folder, f"ns=2;s=a;{name}", name, variant)
    reader = read(port, "&browse=s=Types", **{name: f"s=a;{name}" for name in cases}, other="nsu=urn:none;i=1")
    for name, (_, value, text) in cases.items():
        reader.expect(name, value=value, text=text, quality="bad" if name == "nan" else "good")
    assert "nan (BadOutOfRange), other (BadNodeIdUnknown)" in reader.source.warning
    records, rows, _ = preview(reader.source, 10)
    assert [json.loads(record.value)["text"] for record in records] == [*(case[2] for case in cases.values()), None]
    assert ["/single", f"nsu={NAMESPACE};s=a;single", "230.1", "Good"] in rows and len(rows) == len(cases) + 1
    assert all(cell.isprintable() for row in rows for cell in row)


def test_source_timestamps_and_status_codes_are_kept(plc: tuple[int, Any], read: Read) -> None:
    def write(value: float, time: datetime, code: int = 0) -> None:
        node.write_data_value(ua.DataValue(ua.Variant.from_python(value), ua.StatusCode(code), SourceTimestamp=time))

    node, now = add_variable(plc[1], "ns=2;i=7", "Timed", 0.0), datetime.now(UTC).replace(microsecond=0)
    write(1.0, datetime(2020, 1, 1, tzinfo=UTC))
    reader = read(plc[0], level="ns=2;i=7")
    assert reader.expect("level", source_time="2020-01-01T00:00:00Z")["time"] >= now.timestamp() * 1000
    assert not reader.source.warning, "a value that has not changed for years is no sign of a wrong clock"
    write(2.0, now - timedelta(hours=1), ua.StatusCodes.UncertainSensorNotAccurate)
    reader.expect("level", value=2.0, quality="uncertain", time=(now.timestamp() - 3600) * 1000)
    write(3.0, datetime(2000, 1, 1, tzinfo=UTC))
    assert reader.expect("level", value=3.0)["time"] >= now.timestamp() * 1000
    assert "the source timestamp of level is more than" in reader.source.warning
    write(4.0, now, ua.StatusCodes.BadSensorFailure)
    reader.expect("level", value=None, quality="bad", status="BadSensorFailure")
    write(5.0, now, 0x480)
    reader.expect("level", value=5.0, quality="good", status="Good")
    assert not reader.source.warning and "a queue of the server overflowed" in reader.incidents[0]
    assert reader.source.missed.warning == "overflows of a queue in the server: 1"


@pytest.mark.parametrize(
    ("offset_s", "step_s", "report"), [(-600, 1, "min.* behind"), (-600, 0, "min.* behind"), (240, 1, "min.* ahead")]
)
def test_a_wrong_clock_suppresses_no_alarm(
    plc: tuple[int, Any], read: Read, offset_s: int, step_s: int, report: str
) -> None:
    def write(value: int, at: datetime) -> None:
        node.write_data_value(ua.DataValue(ua.Variant.from_python(value), SourceTimestamp=at))
        assert reader.expect("trip", value=value)["time"] == at.timestamp() * 1000

    name = f"Trip{offset_s}-{step_s}"
    node, reader = add_variable(plc[1], f"ns=2;s={name}", name, 0), read(plc[0], trip=f"s={name}")
    reader.expect("trip", value=0)
    clock = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=offset_s)
    for number, value in enumerate((1, 0, 1, 0)):
        write(value, clock + timedelta(seconds=number * step_s))
    assert re.fullmatch(f"the clock of 'trip' (is [0-9]+ {report}|has stopped.*)", reader.source.warning)
    write(1, datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=1))
    assert not reader.source.warning
    scaled = Sql("select 10 * value as level from records").apply("plc", 0, reader.records).records
    for batches in ([scaled], [[record] for record in scaled]):
        rule = AlertRule(RuleSpec("tripped", when="level > 0"), "plc")
        states = [
            json.loads(record.value)["state"] for batch in batches for record in rule.apply("plc", 0, batch).records
        ]
        assert states == ["firing", "resolved", "firing", "resolved", "firing"]
    assert [headers_column(record) for record in reader.records[-2:]] == ['{"hw-clock":"wrong"}', None]


def test_the_offset_of_the_server_is_reported_until_its_clock_is_set(
    read: Read, monkeypatch: pytest.MonkeyPatch
) -> None:
    def set_clock(offset_s: int) -> None:
        server.get_node_from_string("i=2258").write_value(datetime.now(UTC) + timedelta(seconds=offset_s))

    def warning() -> str:
        reader.source.receive(0.05)
        return str(reader.source.warning)

    monkeypatch.setattr(f"{RUNTIME}.subscription.CHECK_S", 0.2)
    with opcua_server(port := free_port(), lambda server: server.disable_clock()) as server:
        node = add_variable(server.nodes.objects, "ns=2;s=Trip", "Trip", 0)
        set_clock(-9000)
        reader = read(port, trip="s=Trip")
        reader.expect("trip", value=0)
        node.write_data_value(
            ua.DataValue(ua.Variant.from_python(1), SourceTimestamp=datetime.now(UTC) - timedelta(seconds=9000))
        )
        reader.expect("trip", value=1)
        wait_for(
            lambda: re.match("the clock of 'opc.tcp://.*' (is 2 h 30 min behind|has stopped)", warning()), "a report"
        )
        wait_for(lambda: set_clock(0) or not warning(), "the end of the report, without a change of the variable")


def test_changes_wait_for_the_topic_and_losses_are_reported(
    plc: tuple[int, Any], read: Read, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, reader = add_variable(plc[1], "ns=2;s=Count", "Count", 0), read(plc[0], count="s=Count")
    reader.expect("count", value=0)
    reader.source.suspend()
    for count in range(1, 101):
        node.write_value(count)
    reader.expect("count", value=100)
    assert [reading["value"] for reading in reader.readings["count"]] == list(range(101)) and not reader.incidents
    monkeypatch.setattr("headworks.stage.signals.background_source.BUFFER_BYTES_MAX", 1)
    node.write_value(101)
    node.write_value(102)
    wait_for(lambda: (reader.source.suspend(), reader.incidents)[1], "the overflow")
    reader.source.close()
    assert "too slow" in reader.incidents[0] and "the stage stopped" in reader.incidents[-1]


def test_the_source_recovers_from_a_restart_and_from_late_and_replaced_nodes(
    read: Read, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{RUNTIME}.subscription.CHECK_S", 0.5)
    reader = read(port := free_port(), level="s=Level", strokes="s=Strokes")
    with opcua_server(port) as server:
        add_variable(server.nodes.objects, "ns=2;s=Level", "Level", 1.5)
        reader.expect("level", value=1.5)
    reader.expect("level", value=None, status="BadNotConnected")
    assert "cannot read opc.tcp://127.0.0.1" in reader.source.warning
    with opcua_server(port, lambda server: server.register_namespace("urn:other")) as server:
        add = partial(add_variable, server.nodes.objects)
        add("ns=3;s=Level", "Level", 7.5)
        reader.expect("level", value=7.5)
        reader.expect("strokes", status="BadNodeIdUnknown")
        strokes = add("ns=3;s=Strokes", "Strokes", 1000)
        reader.expect("strokes", value=1000)
        strokes.delete()  # a program download replaces nodes but keeps the session
        add("ns=3;s=Strokes", "Strokes", 2000)
        reader.expect("strokes", value=2000)
        assert reader.readings["strokes"][-2]["quality"] == "bad" and not reader.source.warning
        assert [reading["value"] for reading in reader.readings["level"]].count(7.5) == 1, "a constant is not stale"


def test_a_subtree_follows_the_server(plc: tuple[int, Any], read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{RUNTIME}.subscription.CHECK_S", 0.2)
    monkeypatch.setattr(f"{RUNTIME}.subscription.BROWSE_S", 0.1)
    pump = add_folder(plc[1], "ns=2;s=Line", "Line").add_object(2, "Pump 1")
    speed = add_variable(pump, "ns=2;s=Line.Speed", "Speed", 900)
    speed.add_property(2, "Range", 3000)
    changes, samples = read(plc[0], "&subtree=s=Line"), read(plc[0], "&subtree=s=Line&sample=50ms")
    changes.expect("Pump_1.Speed", value=900)
    add_variable(pump, "ns=2;s=Line.Time", "Time", "noon")
    changes.expect("Pump_1.Time", text="noon")
    samples.expect("Pump_1", Speed=900, Time_="noon", quality="good")
    speed.delete()
    changes.expect("Pump_1.Speed", quality="bad")
    assert len(changes.readings) == 2
    for name in ("a b", "a/b"):
        add_variable(pump, f"ns=2;s=Line.{name}", name, 1)
    assert len({record.key for record in preview(changes.source, 1).records}) == 3


def test_samples_repeat_a_constant_but_not_during_an_outage(read: Read) -> None:
    tags = pack([{"name": "tank.level", "node": "s=Level", "device": "tank", "unit": "m", "hall": 3}])
    with opcua_server(port := free_port()) as server:
        add_variable(server.nodes.objects, "ns=2;s=Level", "Level", 1.5)
        read(port, tags=tags).expect("tank.level", value=1.5, device="tank", unit="m", hall=3)
        reader = read(port, "&sample=50ms", tags=tags, other="s=None")
        wait_for(lambda: reader.expect("tank", hall=3, level=1.5, quality="good") and len(reader.readings["tank"]) > 3)
        reader.expect("plc", other=None, quality="bad")
        assert reader.source.units == {"tank.level": "m"}
        status = reader.source.status()
        assert status.is_list and not (status.outage or status.reports_changes or status.is_starting)
        assert [fault.reason for fault in status.faults.values()] == ["no value for other (BadNodeIdUnknown)"]
    reader.expect("tank", level=None, quality="bad")
    assert "cannot read" in reader.source.status().outage and not reader.source.status().faults


def test_variables_that_changed_between_two_runs_are_counted(plc: tuple[int, Any], read: Read) -> None:
    for name, age in (("Old", timedelta(hours=2)), ("New", timedelta(minutes=1))):
        value = ua.DataValue(ua.Variant.from_python(1), SourceTimestamp=datetime.now(UTC) - age)
        add_variable(plc[1], f"ns=2;s={name}", name, 0).write_data_value(value)
    reader = read(plc[0], old="s=Old", new="s=New")
    reader.source.resume({0: Position(5, f"at={(time.time() - 3600) * 1000:.0f}")})
    reader.expect("old", value=1)
    reader.expect("new", value=1)
    assert reader.source.missed.warning == "readings missed while the stage was not running, at least: 1"


class Accounts:
    """Accepts one password."""

    def get_user(self, _server: object, username: str = "", password: str = "", certificate: object = None) -> Any:
        return User(UserRole.User) if (username, password) == ("reader", "p@ss") else None


def test_the_source_authenticates_with_certificates_and_passwords(
    tmp_path: Path, read: Read, monkeypatch: pytest.MonkeyPatch
) -> None:
    def secure(server: Any) -> None:
        server.load_certificate("plc.pem")
        server.load_private_key("plc-key.pem")
        server.set_security_policy([ua.SecurityPolicyType.Basic256Sha256_SignAndEncrypt])
        server.aio_obj.iserver.set_user_manager(Accounts())

    monkeypatch.chdir(tmp_path)
    for name in ("plc", "client"):
        request = f"openssl req -x509 -newkey rsa:2048 -noenc -keyout {name}-key.pem -out {name}.pem -subj /CN={name}"
        subprocess.run([*request.split(), "-addext", f"subjectAltName=URI:urn:{name}"], check=True, capture_output=True)
    subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", "other-key.pem"], check=True)
    client, login = "&certificate=client.pem&key=client-key.pem&server_certificate=", "reader:p%40ss@"
    with opcua_server(port := free_port(), secure) as server:
        add_variable(server.nodes.objects, "ns=2;s=Level", "Level", 1.5)
        read(port, f"{client}plc.pem", login, level="s=Level").expect("level", value=1.5)
        for options, user, message in (
            (f"{client}plc.pem", "reader:wrong@", "BadUserAccessDenied"),
            (f"{client}missing.pem", login, "missing.pem"),
            (f"{client}client-key.pem", login, "cannot use the certificate"),
            (f"{client}plc.pem".replace("client-key", "other-key"), login, "needs an unencrypted RSA key"),
            ("", login, "cannot read"),
        ):
            with pytest.raises(Unavailable, match=message) as raised:
                preview(read(port, options, user, level="s=Level").source, 1)
            assert "reader" not in str(raised.value)
        monkeypatch.setattr(f"{RUNTIME}.session.TIMEOUT_S", 2)
        with pytest.raises(Unavailable, match="another `server_certificate`"):
            preview(read(port, f"{client}client.pem", login, level="s=Level").source, 1)
