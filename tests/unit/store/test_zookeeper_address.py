"""Parsing of ZooKeeper addresses. Errors never reveal a password."""

import ssl

import pytest

from headworks.errors import Refused
from headworks.store.zookeeper.address import ZookeeperAddress


def test_a_full_zookeeper_address_is_parsed() -> None:
    parsed = ZookeeperAddress.parse("zookeeper://me:p%40ss%2F@k1:1,[::1]:2,k3/a/b/?ca=/x/ca.pem&certificate=/x/me.pem")
    assert (parsed.hosts, parsed.root, parsed.user, parsed.password) == ("k1:1,[::1]:2,k3", "/a/b", "me", "p@ss/")
    options = parsed.options()
    assert options["auth_data"] == [("digest", "me:p@ss/")]
    assert "p@ss" not in repr(parsed)


def test_a_minimal_zookeeper_address_gets_defaults() -> None:
    parsed = ZookeeperAddress.parse("zookeeper://k1")
    assert parsed.options() == {"hosts": "k1"}
    assert parsed.tls_context() is None


@pytest.mark.parametrize(("more", "check_host"), [("", True), ("&check_host=false", False)])
def test_tls_verifies_the_host_name_by_default(more: str, check_host: bool) -> None:
    context = ZookeeperAddress.parse(f"zookeeper://k1?tls=true{more}").tls_context()
    assert context and (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, check_host)


@pytest.mark.parametrize(
    "address",
    [
        "zookeeper://",
        "zookeeper://me:hidden@",
        "zookeeper://me:hidden@k1,,k2",
        "zookeeper://me:hidden@k1:port",
        "zookeeper://me:hidden@k1:70000",
        "zookeeper://me:pass?hidden@k1",
        "zookeeper://me:hidden@k1?tsl=true",
        "zookeeper://me:hidden@k1?auth=plain",
        "zookeeper://me:hidden@k1?key=/x/key.pem",
        "me:hidden@k1",
    ],
)
def test_invalid_addresses_are_refused_without_leaking_the_password(address: str) -> None:
    with pytest.raises(Refused, match="the ZooKeeper address") as refused:
        ZookeeperAddress.parse(address)
    assert refused.value.hint
    assert "hidden" not in str(refused.value)
