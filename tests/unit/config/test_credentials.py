"""Addresses that would reveal a credential are refused. No test here connects to a server."""

import dataclasses
import ssl
from pathlib import Path

import pytest
from msgspec import structs

from headworks.config import Checks, ConfigError, load
from headworks.config.deployed_app import PlatformContext, load_app
from headworks.errors import Refused
from headworks.foundation.postgresql_tls import with_verification
from headworks.host.probe import tls_context
from headworks.migrations.app_files import RebuiltFiles, StoredFiles
from headworks.model.specs import PlatformSpec, Probe
from headworks.notifications.delivery import Undelivered
from headworks.operations.alarms.options import admit_webhook
from headworks.system.alarms.sender import ping
from support.config import loaded_from

EXPOSED = "credentials would cross the network unencrypted"
SOURCE = "stages: {a: {from: '%s', to: raw}}"
TARGET = "topics: {raw: {}}\nstages: {a: {from: raw, to: '%s'}}"
CHECK = "services: {web: {command: [sh], health: {http: '%s', headers: {X-Key: '${secret:s}'}}}}"
SASL = "security.protocol=SASL_PLAINTEXT&sasl.mechanism=PLAIN&sasl.username=u&sasl.password=${secret:s}"
CERTIFICATES = "certificate=a.pem&key=a.key&server_certificate=b.der"
PLAINTEXT = [
    (SOURCE, "mqtt://u:${secret:s}@HOST/plant/#", "?"),
    (SOURCE, "redis://:${secret:s}@HOST?stream=a", "&"),
    (SOURCE.replace("to:", "fields: {x: x}, to:"), "redis://:${secret:s}@HOST?hash=a", "&"),
    (SOURCE, "opc.tcp://u:${secret:s}@HOST", "?"),
    (SOURCE, f"opc.tcp://u:${{secret:s}}@HOST?{CERTIFICATES}&mode=Sign", "&"),
    (SOURCE, "http://HOST/now?appid=${secret:s}#every=1m", "&"),
    (TARGET, "http://HOST/in#header.X-Key=${secret:s}", "&"),
    (TARGET, "http://localhost/#token_url=http://HOST/token&client_id=a&client_secret=${secret:s}", "&"),
    (TARGET, f"kafka://localhost,HOST/raw?{SASL}", "&"),
    ("alerts: {to: '%s'}", "http://HOST/hooks/${secret:s}", "#"),
    ("alerts: {heartbeat: '%s'}", "http://HOST/#token=${secret:s}", "&"),
    ("alerts: {to: '%s'}", "smtp://u:${secret:s}@HOST?to=a@example.org&starttls=false", "&"),
    ("backup: {to: '%s'}", "rest:http://u:${secret:s}@HOST/plant", "#"),
    ("backup: {to: '%s', env: {RESTIC_REST_PASSWORD: '${secret:s}'}}", "rest:http://HOST/plant", "#"),
    ("outbound: {proxy: '%s'}", "http://u:${secret:s}@HOST:3128", "#"),
    ("engines: {values: '%s'}", "redis://:${secret:s}@HOST/0", "?"),
    ("engines: {store: '%s'}", "etcd://u:${secret:s}@127.0.0.1,HOST:2379", "?"),
    ("engines: {store: '%s'}", "zookeeper://u:${secret:s}@HOST?auth=sasl", "&"),
    ("engines: {store: '%s'}", "postgresql://u:${secret:s}@HOST/plant", "?"),
    (CHECK, "http://HOST/health", "#"),
]


def platform(directory: Path, text: str) -> PlatformSpec:
    (directory / "platform.yaml").write_text(f"platform: test\n{text}\n")
    return load(directory).spec


def errors(directory: Path, text: str) -> list[tuple[str, str]]:
    try:
        platform(directory, text)
    except ConfigError as error:
        return [(item.message, item.hint) for item in error.errors]
    return []


@pytest.mark.parametrize(("setting", "address", "mark"), PLAINTEXT)
def test_plaintext_credentials_need_loopback_or_the_opt_out(
    tmp_path: Path, setting: str, address: str, mark: str
) -> None:
    remote = address.replace("HOST", "server.test")
    ((message, hint),) = errors(tmp_path, setting % remote)
    assert message == EXPOSED
    assert f"; or append `{mark}insecure=true`" in hint
    assert not errors(tmp_path, setting % address.replace("HOST", "127.0.0.1"))
    spec = repr(platform(tmp_path, setting % f"{remote}{mark}insecure=true"))
    assert "insecure" not in spec
    assert "server.test" in spec


@pytest.mark.parametrize(
    "text",
    [
        SOURCE % "mqtt://anonymous@server.test/plant/#",
        SOURCE % "mqtt://u:${secret:s}@[::1]:1883/plant/#",
        SOURCE % "mqtts://u:${secret:s}@server.test/plant/#",
        SOURCE % f"opc.tcp://u:${{secret:s}}@server.test?{CERTIFICATES}",
        TARGET % f"kafka://server.test/raw?{SASL.replace('PLAINTEXT', 'SSL')}",
        TARGET % "parquet:s3://key:${secret:s}@lake/a?endpoint=http://server.test",
        TARGET % "parquet:s3://lake/a?region=eu-central-1&credentials=aws",
        "alerts: {to: 'smtp://u:${secret:s}@server.test?to=a@example.org'}",
        "engines: {store: 'etcd://u:${secret:s}@server.test?ca=/ca.pem'}",
        "engines: {store: 'postgresql://u:${secret:s}@server.test/plant?sslmode=verify-full'}",
        "engines: {store: 'postgresql://u:${secret:s}@%2Frun%2Fpostgresql/plant'}",
    ],
)
def test_protected_addresses_are_accepted(tmp_path: Path, text: str) -> None:
    assert not errors(tmp_path, text)


@pytest.mark.parametrize(
    "text",
    [
        SOURCE % "mqtt://${secret:login_and_host}/plant/#",
        SOURCE % "mqtt://u:${secret:s}@localhost.server.test/plant/#",
        SOURCE % "http://server.test/?insecure=true#every=1m&token=${secret:s}",
        "engines: {store: 'etcd://u:${secret:s}@server.test?ca=/ca.pem&tls=false'}",
        "engines: {store: 'postgresql:///plant?host=server.test&password=${secret:s}'}",
    ],
)
def test_unknown_and_disguised_servers_are_remote(tmp_path: Path, text: str) -> None:
    assert [message for message, _ in errors(tmp_path, text)] == [EXPOSED]


@pytest.mark.parametrize("migration", [StoredFiles, RebuiltFiles])
def test_a_registered_release_loads_despite_its_credentials(tmp_path: Path, migration: type[StoredFiles]) -> None:
    address = "mqtt://u:hunter22@server.test/plant/#"
    (tmp_path / "app.yaml").write_text(f"app: shop\n{SOURCE % address}\n")
    spec = platform(tmp_path, "")
    with pytest.raises(ConfigError) as raised:
        load_app(tmp_path, PlatformContext(spec, str(tmp_path)), Checks())
    assert len(raised.value.errors) == 2
    loaded = load_app(tmp_path, PlatformContext(spec, str(tmp_path), migration=migration()), Checks())
    assert [unit.stage.source for unit in loaded.spec.units.values() if unit.stage] == [address]


@pytest.mark.parametrize(
    ("bind", "is_refused"),
    [("[cache]", True), ("{cache: {app: blog}}", True), ("{cache: {app: main}}", False), ("[spare]", False)],
)
def test_an_app_shares_the_keys_of_another_only_on_request(tmp_path: Path, bind: str, is_refused: bool) -> None:
    services = "services: {cache: {use: redis}, spare: {use: redis}, api: {command: [sh], bind: [cache]}}"
    context = PlatformContext(platform(tmp_path, services), str(tmp_path))
    (tmp_path / "app.yaml").write_text(f"app: shop\nservices: {{web: {{command: [sh], bind: {bind}}}}}\n")
    if is_refused:
        with pytest.raises(ConfigError) as raised:
            load_app(tmp_path, context, Checks())
        assert "`bind: {cache: {app: main}}`" in raised.value.errors[0].hint
        context = dataclasses.replace(context, migration=StoredFiles())
    deployed = load_app(tmp_path, context, Checks()).spec.units
    assert deployed["shop/web"].bindings
    if not is_refused:  # its own earlier release is no obstacle
        applied = structs.replace(context.platform, units={**context.platform.units, **deployed})
        assert load_app(tmp_path, PlatformContext(applied, str(tmp_path)), Checks()).spec.units == deployed


def test_a_url_in_a_secret_is_checked_before_it_is_used(tmp_path: Path) -> None:
    (tmp_path / "secrets").mkdir()
    (secret := tmp_path / "secrets/url").touch(0o600)
    secret.write_text("smtp://u:hunter22@server.test?to=a@example.org&starttls=false")  # `ping` never sends mail
    with pytest.raises(Undelivered, match=EXPOSED):
        ping(tmp_path, "${secret:url}")
    secret.write_text(secret.read_text() + "&insecure=true")
    with pytest.raises(Undelivered, match="must begin with http"):
        ping(tmp_path, "${secret:url}")


def test_the_webhook_command_protects_its_headers() -> None:
    url = "http://server.test/in"
    assert admit_webhook(url, ["X-Tenant"], has_header_file=False) == url
    assert admit_webhook(f"{url}#insecure=true", ["Authorization"], has_header_file=True) == url
    for names, has_file in ((["X-Api-Key"], False), (["authorization"], False), (["X-Tenant"], True)):
        with pytest.raises(Refused, match=EXPOSED):
            admit_webhook(url, names, has_header_file=has_file)


def test_only_known_users_of_topics_get_the_kafka_password(tmp_path: Path) -> None:
    sasl = "{mechanism: PLAIN, username: u, password: '${secret:kafka}'%s}"
    text = f"""engines: {{streams: {{servers: 'server.test:9092', sasl: {sasl}}}}}
topics: {{raw: {{}}}}
services: {{web: {{command: [sh]}}, producer: {{command: [sh], uses_topics: true}}}}
tasks: {{triggered: {{command: [sh], trigger: {{data: {{topic: raw}}}}}}}}
stages: {{copy: {{from: raw, to: copies}}}}"""
    assert [message for message, _ in errors(tmp_path, text % "")] == [EXPOSED]
    units = platform(tmp_path, text % ", insecure: true").units
    users = {"main/producer", "main/triggered", "main/copy"}
    assert {name for name, unit in units.items() if "secret:kafka" in unit.streams} == users
    assert {name for name, unit in units.items() if unit.uses_topics} == users
    assert platform(tmp_path, text.replace(f", sasl: {sasl}", "")).units["main/web"].uses_topics


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("//server.test/db", "//server.test/db?sslmode=verify-full&sslrootcert=/cas.pem"),
        ("///db?hostaddr=192.0.2.1", "///db?hostaddr=192.0.2.1&sslmode=verify-full&sslrootcert=/cas.pem"),
        ("//localhost,server.test/db?sslrootcert=a", "//localhost,server.test/db?sslrootcert=a&sslmode=verify-full"),
        ("//server.test/db?insecure=true", "//server.test/db"),
        ("//server.test/db?sslmode=require", "//server.test/db?sslmode=require"),
        ("//u:p@[::1]:5432/db", "//u:p@[::1]:5432/db"),
        ("///db?host=/run/postgresql", "///db?host=/run/postgresql"),
    ],
)
def test_remote_postgresql_servers_are_verified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, url: str, expected: str
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SSL_CERT_FILE", "/cas.pem")
    for name in ("PGHOST", "PGHOSTADDR", "PGSSLMODE", "PGSSLROOTCERT"):
        monkeypatch.delenv(name, raising=False)
    assert with_verification(f"postgresql:{url}") == f"postgresql:{expected}"
    (tmp_path / ".postgresql").mkdir()
    (tmp_path / ".postgresql/root.crt").touch()
    assert "/cas.pem" not in with_verification(f"postgresql:{url}")


@pytest.mark.parametrize(
    ("url", "headers", "is_verified"),
    [
        ("https://server.test/", {"X-Key": "key hunter22"}, True),
        ("https://server.test/", {"Authorization": "Basic abc"}, True),
        ("https://server.test/#insecure=true", {"X-Key": "hunter22"}, False),
        ("https://server.test/", {"Host": "shop.test"}, False),
        ("https://127.0.0.1:8443/", {"X-Key": "hunter22"}, False),
    ],
)
def test_a_check_verifies_the_server_that_gets_its_secret(url: str, headers: dict[str, str], is_verified: bool) -> None:
    context = tls_context(Probe("http", url, 1, 1, 1, headers=headers), ["hunter22"])
    assert (context.verify_mode == ssl.CERT_REQUIRED, context.check_hostname) == (is_verified, is_verified)


@pytest.mark.parametrize(
    "template",
    ["alerts: {to: 'https://hooks.slack.com/services/%s'}", "backup: {to: /b, env: {AWS_SECRET_ACCESS_KEY: '%s'}}"],
)
def test_a_literal_token_of_a_chat_or_repository_is_refused(tmp_path, template):
    with pytest.raises(ConfigError) as error:
        loaded_from(tmp_path, f"platform: p\n{template % 'T0/B0/hunter2'}")
    assert ["literal password" in item.message for item in error.value.errors] == [True]
    assert loaded_from(tmp_path, f"platform: p\n{template % '${secret:s}'}").spec.name == "p"


def test_a_webhook_takes_a_token_without_tls_only_on_loopback_or_on_request(tmp_path):
    stage = "platform: p\nstages: {s: {from: 'webhook:/in?token=${secret:s}%s', listen: {http: 'tcp://%s:80'}, to: t}}"
    with pytest.raises(ConfigError) as error:
        loaded_from(tmp_path, stage % ("", "0.0.0.0"))
    assert [item.message for item in error.value.errors] == ["the token would cross the network unencrypted"]
    for settings in (("&insecure=true", "0.0.0.0"), ("", "127.0.0.1")):
        assert list(loaded_from(tmp_path, stage % settings).spec.units) == ["main/s"]
