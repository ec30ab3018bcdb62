"""The secrets, files and connection settings of a stage are checked like those of other units."""

from pathlib import Path

import pytest

from headworks.config.building.host_checks import Checks
from headworks.config.loading import load
from headworks.config.run_environment import RunFacts, expand_unit
from headworks.errors import Error, Refused
from headworks.model.specs import UnitSpec
from headworks.operations.applied_files import files_read
from headworks.streams.kafka.connection import ClusterConnection

LOGIN = "sasl.mechanism=PLAIN&sasl.username=u&sasl.password=${file:word}"
WITH_SECRET = 'to: "postgresql://w:${secret:db}@127.0.0.1/x?table=t"'


def stage(folder: Path, keys: str, topic: str = "", home: str | None = None) -> UnitSpec:
    text = f"version: 2\nplatform: p\ntopics: {{a: {{{topic}}}}}\nstages:\n  s: {{from: a, {keys}}}\n"
    (folder / "platform.yaml").write_text(text)
    return load(str(folder), checks=Checks(home=home)).spec.units["main/s"]


@pytest.mark.parametrize("protocol", ["sasl_ssl", "Sasl_Ssl", "${file:protocol}"])
def test_only_a_plain_protocol_turns_tls_off(tmp_path: Path, protocol: str) -> None:
    settings = f"?security.protocol={protocol}&{LOGIN}"
    stage(tmp_path, f'to: "kafka://k1/t{settings}"')
    assert ClusterConnection.from_url(f"kafka://k1:9092{settings}").protocol == "SASL_SSL"


@pytest.mark.parametrize(
    ("settings", "told"),
    [
        (f"security.protocol=SASL_TLS&{LOGIN}", "unknown security.protocol"),
        (LOGIN, "`sasl.mechanism` cannot be used with"),
        ("ssl.ca.location=ca.pem", "`ssl.ca.location` cannot be used with"),
        ("security.protocol=SASL_SSL&sasl.username=u", "requires `sasl.mechanism`"),
        ("security.protocol=SASL_SSL&sasl.mechanism=SCRAM", "unknown sasl.mechanism"),
    ],
)
def test_inconsistent_settings_are_refused(tmp_path: Path, settings: str, told: str) -> None:
    with pytest.raises(Error) as refused:
        stage(tmp_path, f'to: "kafka://k1/t?{settings}"')
    assert told in str(vars(refused.value))


def test_a_missing_secret_is_reported_before_and_at_startup(tmp_path: Path) -> None:
    with pytest.raises(Error, match="1 error"):
        stage(tmp_path, WITH_SECRET, home=str(tmp_path))
    with pytest.raises(Refused, match="secret `db` does not exist"):
        expand_unit(stage(tmp_path, WITH_SECRET), RunFacts(str(tmp_path), "main/s#1", 0))


def test_blank_lines_are_no_part_of_a_password(tmp_path: Path) -> None:
    (tmp_path / "word").write_text("sesame\n   \n")
    unit = stage(tmp_path, 'to: "postgresql://w:${file:word}@127.0.0.1/x?table=t"')
    assert "w:sesame@" in expand_unit(unit, RunFacts(str(tmp_path), "main/s#1", 0)).env["HEADWORKS_STAGE"]


def test_changes_of_query_and_password_are_noticed(tmp_path: Path) -> None:
    unit = stage(tmp_path, WITH_SECRET + ', sql: "${file:q.sql}"')
    assert set(files_read(tmp_path, [unit])) == {f"{tmp_path}/q.sql", f"{tmp_path}/secrets/db"}


def test_a_query_file_is_validated_like_an_inline_query(tmp_path: Path) -> None:
    keys = 'to: b, window: 1m, instances: 2, sql: "${file:q.sql}"'
    (tmp_path / "q.sql").write_text("select key, avg(celsus) as mean from records group by key")
    stage(tmp_path, keys)
    (tmp_path / "a.json").write_text('{"properties": {"celsius": {}}, "additionalProperties": false}')
    with pytest.raises(Error, match="1 error"):
        stage(tmp_path, keys, "schema: a.json")


def test_missing_files_are_reported(tmp_path: Path) -> None:
    stage(tmp_path, 'sql: "${file:q.sql}", to: "kafka://k1/t?security.protocol=SSL&ssl.ca.location=ca.pem"')
    warnings = str(load(str(tmp_path), checks=Checks.here()).warnings)
    assert f"file {tmp_path}/q.sql does not exist" in warnings
    assert f"file {tmp_path}/ca.pem does not exist" in warnings
