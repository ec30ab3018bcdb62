"""The environment of a run, including secrets and the variables that are resolved at start."""

from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from msgspec import structs

from headworks.config import Account, RunFacts, expand_unit
from headworks.config.cluster_connection import connection_of
from headworks.config.run_environment import reads_arguments
from headworks.errors import Refused
from headworks.model.specs import Probe, Ready, UnitSpec
from support.config import loaded_from

NOON = 1_700_000_000.0


def spec(**fields: object) -> UnitSpec:
    return UnitSpec(**{"app": "main", "name": "web", "kind": "service", "command": ("sh",), "directory": "/", **fields})  # type: ignore[arg-type]


def facts(home: str = "/h", run: str = "main/web.2#7", now: float = NOON) -> RunFacts:
    account = Account("plc", "/home/plc")
    return RunFacts(
        home=home, run=run, now=now, interpreter_dir="/opt/hw/bin", socket="/h/sock", token="t0ken", account=account
    )


def test_a_unit_gets_exactly_the_documented_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LEAK", "from the caller's shell")
    env = expand_unit(spec(env={"LOG": "info"}, zone="Europe/London", version="3"), facts()).env
    assert env == {
        "PATH": "/opt/hw/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "HOME": "/home/plc", "USER": "plc", "LANG": "C.UTF-8", "TZ": "Europe/London", "LOG": "info",
        "HEADWORKS_HOME": "/h", "HEADWORKS_APP": "main", "HEADWORKS_UNIT": "web", "HEADWORKS_INSTANCE": "2",
        "HEADWORKS_RUN": "main/web.2#7", "HEADWORKS_SOCKET": "/h/sock", "HEADWORKS_TOKEN": "t0ken",
        "HEADWORKS_VERSION": "3",
    }  # fmt: skip


def test_run_date_changes_at_midnight_in_the_unit_zone() -> None:
    zone = ZoneInfo("Asia/Tokyo")
    midnight = datetime(2026, 3, 29, tzinfo=zone).timestamp()
    unit = spec(command=("sh", "${run_date} ${run_time}"), zone="Asia/Tokyo")
    assert expand_unit(unit, facts(now=midnight - 1)).argv[1] == "2026-03-28 235959"
    assert expand_unit(unit, facts(now=midnight)).argv[1] == "2026-03-29 000000"


def test_built_in_variables_are_known_at_start() -> None:
    names = "platform node home run instance unit app version root_dir app_dir version_dir"
    text = " ".join(f"${{{name}}}" for name in names.split())
    known = RunFacts(home="/h", run="main/web#1", now=NOON, platform="p", root_dir="/r", node="n1")
    assert expand_unit(spec(command=("sh", text)), known).argv[1] == "p n1 /h main/web#1 0 web main 0 /r /r /r"


def test_a_unit_of_a_release_gets_its_directories() -> None:
    unit = spec(app="shop", version="1.4", content="a", command=("sh", "${data_dir}/x"), directory="${version_dir}/bin")
    launch = expand_unit(unit, facts())
    assert launch.directory == "/h/modules/shop/version/1.4/bin" and launch.argv[1] == "/h/modules/shop/data/x"
    assert launch.env["PATH"].startswith("/h/modules/shop/version/1.4/.venv/bin:")
    assert ":/opt/hw/bin:/usr/local/sbin:" in launch.env["PATH"]


def test_values_are_never_interpreted_by_a_shell() -> None:
    nasty = "; rm -rf / $(id) `id` \"'\n*"
    assert expand_unit(spec(command=("echo", "${x}"), vars={"x": nasty}), facts()).argv == ("echo", nasty)


@pytest.mark.parametrize(
    "text", ["canary-77\n", "\ufeffcanary-77\r\n", "canary-77\n\n\n"], ids=["Unix", "Windows", "empty lines"]
)
def test_a_secret_reaches_the_environment_and_nothing_else(tmp_path: Path, text: str) -> None:
    (tmp_path / "secrets").mkdir()
    file = tmp_path / "secrets" / "db"
    file.write_text(text)
    file.chmod(0o600)
    loaded = loaded_from(tmp_path, "platform: p\nservices:\n  web: {command: [sh], env: {PASSWORD: 'x${secret:db}'}}\n")
    unit = loaded.spec.units["main/web"]
    launch = expand_unit(unit, facts(home=str(tmp_path)))
    assert launch.env["PASSWORD"] == "xcanary-77"
    assert launch.secrets == ("canary-77", "xcanary-77")
    assert "canary" not in repr(launch) + repr(loaded) + repr(unit)


@pytest.mark.parametrize("end", ["", "\n"])
def test_a_multiline_secret_loses_only_its_trailing_newline(tmp_path: Path, end: str) -> None:
    key = f"-----BEGIN KEY-----\nabc\n-----END KEY-----{end}"
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets" / "key").write_text(f"{key}\n")
    (tmp_path / "secrets" / "key").chmod(0o600)
    assert expand_unit(spec(env={"KEY": "${secret:key}"}), facts(home=str(tmp_path))).env["KEY"] == key


def test_a_secret_that_others_can_read_is_refused(tmp_path: Path) -> None:
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets" / "db").write_text("x")
    (tmp_path / "secrets" / "db").chmod(0o644)
    with pytest.raises(Refused, match="other users can read"):
        expand_unit(spec(env={"A": "${secret:db}"}), facts(home=str(tmp_path)))
    with pytest.raises(Refused, match="secret `other` does not exist"):
        expand_unit(spec(env={"A": "${secret:other}"}), facts(home=str(tmp_path)))
    assert expand_unit(spec(env={"A": "${secret:other:-none}"}), facts(home=str(tmp_path))).env["A"] == "none"


def test_a_secret_in_an_argument_is_refused_even_when_the_file_was_not_checked(tmp_path: Path) -> None:
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets" / "db").write_text("x")
    (tmp_path / "secrets" / "db").chmod(0o600)
    with pytest.raises(Refused, match="visible to every user"):
        expand_unit(spec(command=("sh", "${secret:db}")), facts(home=str(tmp_path)))


def test_variables_are_expanded_in_files_directories_and_probes(tmp_path: Path) -> None:
    (tmp_path / "note").write_text("hello\n")
    ready = Ready(kind="tcp", probe=Probe(kind="tcp", target="90${instance}"))
    unit = spec(env={"A": f"${{file:{tmp_path}/note}}"}, directory="${home}/data/${instance}", ready=ready)
    launch = expand_unit(unit, facts())
    assert (launch.env["A"], launch.directory) == ("hello", "/h/data/2")
    assert launch.ready.probe is not None and launch.ready.probe.target == "902"


def test_the_program_is_found_in_path_or_the_unit_directory(tmp_path: Path) -> None:
    program = tmp_path / "tool"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    assert expand_unit(spec(command=("./tool",), directory=str(tmp_path)), facts()).executable == f"{tmp_path}/./tool"
    assert expand_unit(spec(command=("tool",), env={"PATH": str(tmp_path)}), facts()).executable == str(program)
    assert expand_unit(spec(command=("no-such-tool",)), facts()).executable == ""


@pytest.mark.parametrize(
    ("command", "started"),
    [
        ("report", "report a b"),
        ("python -c CODE", "python -c CODE a b"),
        ("sh -c SCRIPT", "sh -c SCRIPT sh a b"),
        ("/bin/bash -euo pipefail -c SCRIPT", "/bin/bash -euo pipefail -c SCRIPT bash a b"),
        ("bash --login -ec SCRIPT", "bash --login -ec SCRIPT bash a b"),
        ("nice -n 5 sh -c SCRIPT", "nice -n 5 sh -c SCRIPT sh a b"),
        ("sh -c SCRIPT name", "sh -c SCRIPT name a b"),  # it has its `$0`
        ("sh report.sh", "sh report.sh a b"),
        ("sh -e report.sh", "sh -e report.sh a b"),
        ("sh", "sh a b"),
    ],
)
def test_run_arguments_are_passed_to_the_command_or_script(command: str, started: str) -> None:
    task = spec(kind="task", command=tuple(command.split()))
    expanded = expand_unit(task, structs.replace(facts(), arguments=("a", "b"))).argv
    assert expanded == tuple(started.split())
    assert expand_unit(task, facts()).argv == task.command


@pytest.mark.parametrize(
    ("script", "reads"),
    [
        ('exec load "$@"', True),
        ("echo $${1:-none}", True),
        ("for each; do echo $each; done", True),
        ("set -e; . ./load.sh", True),
        ("${script}", True),
        ("cd /srv && ./load.sh > $HOME/log", False),
    ],
)
def test_a_script_that_ignores_its_arguments_is_detected(script: str, reads: bool) -> None:
    assert reads_arguments(("nice", "sh", "-ec", script)) is reads
    assert reads_arguments(("./load.sh", script))


def test_run_arguments_are_not_expanded() -> None:
    command = expand_unit(spec(kind="task"), structs.replace(facts(), arguments=("${home}", "$1"))).argv
    assert command[-2:] == ("${home}", "$1")


def test_a_unit_finds_the_cluster_in_its_environment(tmp_path: Path) -> None:
    """The settings of librdkafka, as variables; with the embedded broker only its address."""
    password = tmp_path / "kafka.password"
    password.write_text("open sesame\n")
    password.chmod(0o600)
    sasl = "{mechanism: PLAIN, username: plant, password: '${file:kafka.password}'}"
    engines = f"engines: {{streams: {{servers: [k1:9093, k2:9093], tls: ca.pem, sasl: {sasl}}}}}\n"
    web = "services: {web: {command: [sh], uses_topics: true}}\n"
    unit = loaded_from(tmp_path, f"platform: p\n{engines}{web}").spec.units["main/web"]
    assert "sesame" not in repr(unit)
    cluster = connection_of("/h", unit.streams)
    launch = expand_unit(unit, structs.replace(facts(), bootstrap="k1:9093,k2:9093", cluster=cluster))
    assert {name: value for name, value in launch.env.items() if "KAFKA" in name or "BOOTSTRAP" in name} == {
        "HEADWORKS_BOOTSTRAP": "k1:9093,k2:9093",
        "HEADWORKS_KAFKA_BOOTSTRAP_SERVERS": "k1:9093,k2:9093",
        "HEADWORKS_KAFKA_SECURITY_PROTOCOL": "SASL_SSL",
        "HEADWORKS_KAFKA_SSL_CA_LOCATION": f"{tmp_path}/ca.pem",
        "HEADWORKS_KAFKA_SASL_MECHANISM": "PLAIN",
        "HEADWORKS_KAFKA_SASL_USERNAME": "plant",
        "HEADWORKS_KAFKA_SASL_PASSWORD": "open sesame",
    }
    assert launch.secrets == ("open sesame",)
    env = expand_unit(spec(), structs.replace(facts(), bootstrap="127.0.0.1:9092")).env
    assert [name for name in env if "KAFKA" in name] == ["HEADWORKS_KAFKA_BOOTSTRAP_SERVERS"]
