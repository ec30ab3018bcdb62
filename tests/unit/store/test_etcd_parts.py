"""The etcd engine without a server: address parsing and version warnings."""

from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.store.errors import Unknown
from headworks.store.etcd.address import EtcdAddress, EtcdMember
from headworks.store.etcd.engine import version_fault
from headworks.store.etcd.messages import LoginNeeded, error_of


def test_a_full_etcd_address_is_parsed() -> None:
    text = (
        "etcd://plant%40north:p%3Aw%2F1@k1,k2:1234,[::1]:2,[::2]/apps/plant/?ca=/ca.pem&check_host=false&compact=false"
    )
    parsed = EtcdAddress.parse(text)
    assert parsed.members == (
        EtcdMember("k1", 2379),
        EtcdMember("k2", 1234),
        EtcdMember("::1", 2),
        EtcdMember("::2", 2379),
    )
    assert (parsed.root, parsed.user, parsed.password) == ("/apps/plant", "plant@north", "p:w/1")
    assert (parsed.tls, parsed.ca, parsed.check_host, parsed.compact) == (True, "/ca.pem", False, False)
    assert repr(parsed) == "EtcdAddress(etcd://k1:2379,k2:1234,[::1]:2,[::2]:2379/apps/plant)", "no password"


def test_a_minimal_etcd_address_gets_defaults() -> None:
    parsed = EtcdAddress.parse("etcd://k1")
    assert (parsed.root, parsed.user, parsed.tls, parsed.check_host, parsed.compact) == ("", "", False, True, True)
    assert parsed.tls_context() is None


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("etcd://", "cannot use '' in the etcd address"),
        ("etcd://u:secret", "cannot use 'u' in the etcd address"),
        ("etcd://u:a?secret@k1", "cannot parse the etcd address"),
        ("etcd://u:a/secret@k1", "cannot parse the etcd address"),
        ("etcd://u:secret@k1:port", "cannot use 'k1' in the etcd address"),
        ("etcd://u:secret@k1,,k2", "cannot use '' in the etcd address"),
        ("etcd://u:secret@k1:70000", "cannot use 'k1' in the etcd address"),
        ("etcd://u:secret@k1?tls=yes", "cannot use `tls=yes`"),
        ("etcd://u:secret@k1?timeout=5", "cannot use `timeout=5`"),
        (
            "etcd://u:secret@k1?key=/key.pem",
            "cannot use the etcd address: the client certificate or its key is missing",
        ),
    ],
)
def test_invalid_addresses_are_refused_without_leaking_the_password(text: str, message: str) -> None:
    with pytest.raises(Refused) as refused:
        EtcdAddress.parse(text)
    assert str(refused.value).startswith(message)
    assert "secret" not in str(refused.value)


def test_invalid_certificate_files_are_refused(tmp_path: Path) -> None:
    (tmp_path / "ca.pem").write_text("nothing")
    for name in ("ca.pem", "missing.pem"):
        with pytest.raises(Refused, match=f"cannot use the certificates for etcd: .*{name}"):
            EtcdAddress.parse(f"etcd://k1?ca={tmp_path}/{name}").tls_context()


@pytest.mark.parametrize(
    ("version", "advice"),
    [("3.4.23", "3.4.42"), ("3.5.27", "3.5.28"), ("3.5.28", ""), ("3.6.0-rc.1", ""), ("3.7.4", ""), ("", "")],
)
def test_versions_with_known_bugs_get_upgrade_advice(version: str, advice: str) -> None:
    assert version_fault(version).endswith(f"install {advice} or newer" if advice else "")
    assert bool(version_fault(version)) == bool(advice)


@pytest.mark.parametrize(
    "body",
    [
        b'{"error":"etcdserver: invalid auth token","message":"etcdserver: invalid auth token","code":16}',
        b'{"code":16,"message":"etcdserver: invalid auth token"}',
        b'{"error":{"grpc_code":16,"http_code":401,"message":"etcdserver: invalid auth token"}}',
        b'{"error":{"code":16,"message":"etcdserver: invalid auth token"}}',
    ],
    ids=["3.5", "3.6", "stream of 3.5", "stream of 3.6"],
)
def test_every_form_of_expired_login_is_recognised(body: bytes) -> None:
    assert isinstance(error_of(401, body), LoginNeeded)


@pytest.mark.parametrize(("status", "is_unknown"), [(413, False), (500, True), (502, True), (504, True), (524, True)])
def test_a_proxy_that_fails_may_have_passed_the_request_on(status: int, is_unknown: bool) -> None:
    assert isinstance(error_of(status, b"<html>"), Unknown) == is_unknown
