"""The password of a Kafka cluster is read when a client connects, from a file that only its owner can read."""

from pathlib import Path

import pytest

from headworks.config.cluster_connection import broker_endpoint, connection_of
from headworks.config.planning import plan
from headworks.errors import Refused
from headworks.operations.applied_files import files_read
from headworks.streams.kafka.connection import ClusterConnection
from support.config import loaded_from

UNIT = "services: {web: {command: [sh], uses_topics: true}}\ntasks: {load: {command: [sh], uses_topics: true}}\n"


def configuration(sasl: str) -> str:
    return f"platform: p\nengines: {{streams: {{servers: k1:9093, tls: ca.pem, sasl: {sasl}}}}}\n{UNIT}"


def write(path: Path, text: str, mode: int = 0o600) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


@pytest.mark.parametrize(("kind", "file"), [("${secret:kafka}", "home/secrets/kafka"), ("${file:kafka}", "kafka")])
def test_a_changed_password_is_used_from_then_on(tmp_path: Path, kind: str, file: str) -> None:
    (tmp_path / "home").mkdir()
    write(tmp_path / file, "sesame\n")
    sasl = f"{{mechanism: SCRAM-SHA-256, username: plant, password: '{kind}'}}"
    spec = loaded_from(tmp_path, configuration(sasl)).spec
    engine = spec.engines["streams"]
    connection = ClusterConnection(
        ("k1:9093",), tls=True, ca=f"{tmp_path}/ca.pem", mechanism="SCRAM-SHA-256", username="plant", password="sesame"
    )
    assert connection_of(tmp_path / "home", engine) == broker_endpoint(tmp_path / "home", engine) == connection
    write(tmp_path / file, "two\n")
    assert connection_of(tmp_path / "home", engine).password == "two"  # type: ignore[union-attr]
    assert "sesame" not in repr(spec) + engine
    read = {str(tmp_path / file): ["main/web"], f"{tmp_path}/ca.pem": ["main/web"]}
    assert files_read(tmp_path / "home", spec.units.values()) == read, "`hw status` names services with the old one"


def test_a_password_that_others_can_read_is_refused(tmp_path: Path) -> None:
    write(tmp_path / "kafka", "sesame", 0o640)
    engine = ClusterConnection(
        ("k1:9092",), mechanism="PLAIN", username="u", password=f"${{file:{tmp_path}/kafka}}"
    ).url()
    with pytest.raises(Refused, match="other users can read") as raised:
        connection_of(tmp_path, engine)
    assert raised.value.hint == f"chmod 600 {tmp_path}/kafka"
    (tmp_path / "kafka").unlink()
    with pytest.raises(Refused, match="no such file"):
        connection_of(tmp_path, engine)


def test_a_plan_names_the_settings_that_differ(tmp_path: Path) -> None:
    first, second = (
        loaded_from(
            tmp_path, configuration(f"{{mechanism: PLAIN, username: {user}, password: '${{file:kafka}}'}}")
        ).spec
        for user in ("plant", "works")
    )
    web, load = plan(first, second).changes
    assert (web.step, web.why) == ("restart", ("engines.streams.sasl.username: plant → works",))
    assert load.step == "reload"


def test_a_plan_identifies_the_ca_by_its_key(tmp_path: Path) -> None:
    text = "version: 2\nplatform: p\nservices: {web: {command: [x]}}\n"
    text += "engines: {streams: {servers: 'a:9093', tls: {ca: NAME}}}\n"
    for name in ("a.pem", "b.pem"):
        (tmp_path / name).touch()
    first, second = (loaded_from(tmp_path, text.replace("NAME", name)).spec for name in ("a.pem", "b.pem"))
    (web,) = plan(first, second).changes
    assert [reason.partition(":")[0] for reason in web.why] == ["engines.streams.tls.ca"]


def test_the_embedded_broker_has_only_an_address(tmp_path: Path) -> None:
    assert connection_of(tmp_path, "embedded") is None
    assert broker_endpoint(tmp_path, "embedded://127.0.0.1:9092") == "127.0.0.1:9092"
