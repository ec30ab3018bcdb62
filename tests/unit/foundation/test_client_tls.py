"""Connectors and stores share their TLS options."""

import ssl
from pathlib import Path

import pytest

from headworks.connector_api.registry import SOURCES, parse_address
from headworks.foundation.client_tls import ClientTls
from headworks.native import ca_bundles
from headworks.stage.tls import client_context
from headworks.store.etcd.address import EtcdAddress
from headworks.store.zookeeper.address import ZookeeperAddress
from support.kafka_cluster import make_certificates


def test_stores_and_connectors_share_the_tls_options(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    make_certificates(tmp_path)
    monkeypatch.chdir(tmp_path)
    options = "ca=ca.pem&certificate=client.crt&key=client.key&check_host=false"
    contexts = [
        EtcdAddress.parse(f"etcd://k1?{options}").tls_context(),
        ZookeeperAddress.parse(f"zookeeper://k1?{options}").tls_context(),
    ]
    for address in map(parse_address, (f"mqtts://hub/#?{options}", f"https://api#every=1m&{options}")):
        assert SOURCES[address.kind].problem(address) is None
        assert ClientTls.from_options(address.options) == ("ca.pem", "client.crt", "client.key", False)
        contexts.append(client_context(address.options))
    for context in contexts:
        assert context and (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, False)
        assert context.cert_store_stats()["x509"] == 1, "`ca` replaces the system CAs"
        assert not context.verify_flags & ssl.VERIFY_X509_STRICT


def test_a_python_without_cas_uses_the_system_bundle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    make_certificates(tmp_path)
    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", lambda _: None)
    monkeypatch.setattr(ca_bundles, "SYSTEM_BUNDLES", (str(tmp_path / "missing.pem"), str(tmp_path / "ca.pem")))
    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    assert ClientTls().context("alerts").cert_store_stats()["x509"] == 1
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    assert ClientTls().context("alerts").cert_store_stats()["x509"] == 0, "the user's choice of CAs is not widened"
