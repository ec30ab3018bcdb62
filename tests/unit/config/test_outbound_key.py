"""`outbound:`: its validation, its exceptions, and the variables that other programs get."""

import json
from pathlib import Path

import pytest

from headworks.config import Checks, ConfigError, load
from headworks.config.outbound import outbound_variables, pending_outbound, read_outbound, store_outbound
from headworks.errors import Unavailable
from headworks.foundation.outbound import Outbound
from headworks.home import Layout
from headworks.model.specs import OutboundSettings, PlatformSpec
from support.certificates import self_signed

PROXY = "http://proxy.test:3128"


@pytest.fixture(autouse=True)
def no_proxy_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


def platform(directory: Path, setting: str) -> PlatformSpec:
    (directory / "platform.yaml").write_text(f"platform: test\noutbound: {setting}\n")
    return load(directory, checks=Checks(home=str(directory))).spec


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("{proxy: 'proxy.test:3128'}", "must be an HTTP URL"),
        ("{proxy: 'http://proxy.test'}", "must be an HTTP URL"),
        ("{proxy: 'socks5://proxy.test:1080'}", "must be an HTTP URL"),
        ("{proxy: 'http://me:hunter22@proxy.test:3128'}", "a literal password is not allowed"),
        ("{proxy: 'http://me:${secret:absent}@proxy.test:3128#insecure=true'}", "`absent` does not exist"),
        ("{no_proxy: 'a.test,b.test'}", "is not a domain, address or network"),
        ("{no_proxy: ['a.test:80']}", "is not a domain, address or network"),
        ("{ca: absent.pem}", "does not exist"),
        ("{ca: platform.yaml}", "contains no valid certificate"),
        ("{ca: .}", "cannot read the CA file"),
    ],
)
def test_invalid_settings_are_rejected(tmp_path: Path, setting: str, message: str) -> None:
    with pytest.raises(ConfigError) as raised:
        platform(tmp_path, setting)
    assert message in raised.value.errors[0].message


def test_the_spec_has_the_certificates_without_keys_and_follows_the_file(tmp_path: Path) -> None:
    digests = set()
    for _ in range(2):
        (tmp_path / "ca.pem").write_text(self_signed("ca.test", -1, 1))
        spec = platform(tmp_path, "{ca: ca.pem}")
        assert "BEGIN CERTIFICATE" in spec.outbound.ca and "PRIVATE KEY" not in spec.outbound.ca
        digests.add(spec.digest)
    assert len(digests) == 2


def test_exceptions_loopback_and_cluster_nodes_are_reached_directly(tmp_path: Path) -> None:
    spec = platform(tmp_path, f"{{proxy: '{PROXY}', no_proxy: ['*.Plant.test', 192.0.2.0/24, '[2001:db8::1]']}}")
    store_outbound(tmp_path, spec.outbound)
    members = {"a": {"member": {"address": "node-a.test:7443"}}, "edge": {"member": {"address": ""}}}
    (tmp_path / Layout.NODE_FOLDER).mkdir()
    (tmp_path / Layout.NODE_MEMBERS).write_text(json.dumps(members))
    outbound = read_outbound(tmp_path)
    direct = ["plant.test", "A.plant.test.", "192.0.2.7:80", "[2001:db8::1]", "node-a.test"]
    direct += ["localhost:1", "127.0.0.2", "[::1]:1"]
    assert {outbound.proxy_for(f"https://{host}/") for host in direct} == {""}
    assert {outbound.proxy_for(f"https://{host}/") for host in ("myplant.test", "198.51.100.1")} == {PROXY}


def test_proxy_variables_take_precedence(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    outbound = Outbound(PROXY, ("plant.test",))
    added = outbound.variables({"HTTPS_PROXY": "http://other.test:1", "no_proxy": "own.test"}, tmp_path)
    assert added.keys() == {"http_proxy", "HTTP_PROXY", "no_proxy", "NO_PROXY"}
    assert {"own.test", "plant.test", "localhost"} <= set(added["no_proxy"].split(","))
    assert outbound.variables({"no_proxy": "*"}, tmp_path) == Outbound().variables({}, tmp_path) == {}
    monkeypatch.setenv("https_proxy", "")
    assert [outbound.proxy_for(f"{scheme}://a.test") for scheme in ("http", "https")] == [PROXY, ""]


def test_a_missing_secret_fails_only_the_connections_that_need_the_proxy(tmp_path: Path) -> None:
    store_outbound(tmp_path, OutboundSettings("http://me:${secret:proxy}@proxy.test:3128"))
    assert read_outbound(tmp_path).proxy_for("http://localhost") == ""
    with pytest.raises(Unavailable, match=r"cannot use `outbound\.proxy`"):
        read_outbound(tmp_path).proxy_for("http://a.test")
    (tmp_path / Layout.SECRETS).mkdir()
    (tmp_path / Layout.SECRETS / "proxy").touch(0o600)
    (tmp_path / Layout.SECRETS / "proxy").write_text("p@ss/#\n")
    assert read_outbound(tmp_path).proxy_for("http://a.test") == "http://me:p%40ss%2F%23@proxy.test:3128"


def test_bundles_extend_the_cas_of_a_program_and_end_with_their_setting(tmp_path: Path) -> None:
    (tmp_path / "own.pem").write_text("own")
    store_outbound(tmp_path, OutboundSettings(ca="first"))
    added = outbound_variables(tmp_path, {"PIP_CERT": str(tmp_path / "own.pem")})
    assert Path(added["PIP_CERT"]).read_text() == "own\nfirst"
    assert Path(added["SSL_CERT_FILE"]).read_text().endswith("-----END CERTIFICATE-----\n\nfirst")
    with pending_outbound(OutboundSettings(ca="second")):
        assert read_outbound(tmp_path).ca == "second"
    assert read_outbound(tmp_path).ca == "first"
    store_outbound(tmp_path, OutboundSettings())
    assert [path.name for path in (tmp_path / Layout.OUTBOUND).iterdir()] == ["settings.json"]
