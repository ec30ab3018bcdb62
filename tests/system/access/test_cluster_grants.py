"""Grants on several servers, and after a restore."""

import pytest

from headworks.client.grant import identify
from headworks.errors import Denied
from headworks.home import Layout
from support.cli import Site, site
from support.edge_nodes import deploy
from support.grants import add_key, call_as
from support.nodes import joined
from support.waiting import wait_for

UNITS = "services:\n  web:\n    command: [sleep, '1000']\n"


def has_fault(here: Site, id: str) -> bool:
    return id in [fault["id"] for fault in here.hw("status", "--json").json["faults"]]


def test_a_server_that_missed_a_revocation_is_reported_and_catches_up() -> None:
    with joined(["a", "b"], UNITS) as nodes:
        first, second = nodes.values()
        deploy(second, "shop", UNITS).good()
        ann, bob = add_key(first, "ann", "deployer", "--app", "shop"), add_key(second, "bob", "admin")
        assert ann in (second.root / "authorized_keys").read_text()
        assert call_as(first, ann, "GET", "/v1/units?node=every&names=1")["names"] == ["shop/web@b"]
        request = call_as(first, ann, "POST", "/v1/requests?node=b", {"verb": "restart", "targets": ["web"], "by": "x"})
        assert (request["targets"], request["by"]) == (["shop/web@b"], "ann@a")
        with pytest.raises(Denied):
            call_as(first, ann, "GET", "/v1/why/main/web@b")
        second.hw("access", "rm", "ann").good()
        with pytest.raises(Denied):
            identify(first.home, ann)

        second.hw("down").good()
        assert identify(second.home, bob).role == "admin"
        unconfirmed = first.hw("access", "rm", "bob")
        assert unconfirmed.code != 0
        assert "cannot confirm the revocation on b" in unconfirmed.err
        wait_for(lambda: has_fault(first, "access-revocations:b"), "the fault")
        second.up(UNITS)
        with pytest.raises(Denied):
            identify(second.home, bob)
        wait_for(lambda: not has_fault(first, "access-revocations:b"), "the confirmation")
        wait_for(lambda: not (second.root / "authorized_keys").read_text(), "the removal of the key")


@pytest.mark.slow
def test_a_restore_suspends_grants() -> None:
    with site() as original, site() as restored:
        original.up()
        ann, archive = add_key(original, "ann", "admin"), str(original.root / "backup.tar.gz")
        original.hw("backup", archive).good()
        original.hw("down").good()
        restored.hw("restore", archive).good()
        restored.hw("up", "--wait").good()
        wait_for(lambda: has_fault(restored, "access-restored"), "the fault")
        with pytest.raises(Denied):
            identify(restored.home, ann)
        assert not (restored.root / "authorized_keys").exists()
        restored.hw("access", "resume").good()
        assert identify(restored.home, ann).name == "ann"
        assert str(restored.home / Layout.REMOTE_SCRIPT) in (restored.root / "authorized_keys").read_text()
