"""The lifetime of grants: expiry, revocation, replication and restores."""

import shutil
from pathlib import Path

import pytest

from headworks.errors import Conflict, Denied, NotFound, Refused, Unavailable
from headworks.foundation.redact import digest_of
from headworks.home import Layout
from headworks.model.access import grants
from headworks.model.limits import CONSOLE_SESSION_S
from headworks.system.access import registry as registry_module
from headworks.system.access.registry import GrantRegistry
from support.grants import public_key


def valid(registry: GrantRegistry, *secrets: str) -> list[bool]:
    """Whether each secret is accepted, which a restart must not change."""
    before, after = (
        [process.lookup(digest_of(secret)) is not None for secret in secrets]
        for process in (registry, GrantRegistry(registry.home, registry.now))
    )
    assert before == after
    return before


def send(source: GrantRegistry, target: GrantRegistry) -> None:
    target.save(target.state.merging(source.state.offer(), target.now()))


def test_a_link_is_single_use_and_expires_after_ten_minutes(tmp_path: Path) -> None:
    now = 1000.0
    registry = GrantRegistry(tmp_path, lambda: now)
    early, late = registry.console_link("alice", "viewer"), registry.console_link("bob", "viewer")
    now += 599
    session = registry.log_in(early)
    assert valid(registry, early, late, session) == [False, True, True]
    now += 1
    for secret in (late, session):
        with pytest.raises(Denied):
            registry.log_in(secret)
    assert [grant.name for grant in registry.grants()] == ["alice"]


def test_a_session_expires_but_its_token_does_not(tmp_path: Path) -> None:
    now = 1000.0
    registry = GrantRegistry(tmp_path, lambda: now)
    token = registry.console_token("wall", "viewer")
    session = registry.log_in(token)
    now += CONSOLE_SESSION_S - 1
    assert valid(registry, token, session) == [True, True]
    now += 1
    assert valid(registry, token, session) == [True, False]


def test_credentials_expire_with_their_grant_and_are_pruned(tmp_path: Path) -> None:
    now = 1000.0
    registry = GrantRegistry(tmp_path, lambda: now)
    grant, token = registry.add("ann", "operator", ttl_s=60, token=True, keys=[public_key()])
    registry.log_in(token)
    registry.log_in(registry.link(grant))
    now += 59
    assert len(registry.accepted()) == 4
    now += 1
    assert (registry.accepted(), registry.grants()) == ([], [])
    now += grants.EXPIRED_KEPT_S
    registry.save(registry.state)
    assert registry.state.offer() == grants.AccessRecords()


def test_grants_are_revoked_by_id_and_by_name(tmp_path: Path) -> None:
    registry = GrantRegistry(tmp_path)
    grant, token = registry.add("ann", "operator", token=True)
    secrets = token, registry.log_in(token), registry.log_in(token), registry.log_in(registry.link(grant))
    registry.revoke(registry.matching(digest_of(secrets[1])[:12]))
    assert valid(registry, *secrets) == [True, False, True, True]
    registry.revoke(registry.matching(digest_of(token)[:12]))
    assert valid(registry, *secrets) == [False, False, False, True]
    registry.revoke(registry.matching("ann"))
    with pytest.raises(NotFound):
        registry.matching("ann")
    registry.add("ann", "admin")
    assert not any(valid(registry, *secrets))


@pytest.mark.parametrize(
    ("name", "role", "app"),
    [
        ("a b", "admin", ""),
        ("a", "deployer", ""),
        ("a", "admin", "shop"),
        ("a", "operator", "main"),
        ("a", "viewer", "*"),
    ],
)
def test_invalid_grants_are_refused(tmp_path: Path, name: str, role: str, app: str) -> None:
    with pytest.raises(Refused):
        GrantRegistry(tmp_path).add(name, role, app=app)


def test_names_and_keys_are_unique(tmp_path: Path) -> None:
    registry, key = GrantRegistry(tmp_path), public_key()
    registry.add("ann", "viewer", keys=[key])
    registry.console_token("wall", "viewer")
    for name, keys in (("ann", []), ("wall", []), ("bob", [key])):
        with pytest.raises(Conflict):
            registry.add(name, "admin", keys=keys)


def test_a_revocation_wins_on_every_server(tmp_path: Path) -> None:
    first, second, late = (GrantRegistry(tmp_path / name) for name in "abc")
    _, token = first.add("ann", "operator", token=True)
    local = first.console_token("wall", "viewer")
    session = first.log_in(token)
    for server in (second, late):
        send(first, server)
        assert valid(server, token, local, session) == [True, False, False]
    second.revoke([*second.matching("ann"), *second.matching("wall")])
    opened_meanwhile = late.log_in(token)
    for source, target in ((late, second), (second, first), (first, late)):
        send(source, target)
        assert not any(valid(target, token, local, session, opened_meanwhile))


def test_logins_do_not_displace_revocations(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grants, "REVOCATIONS_MAX", 2)
    monkeypatch.setattr(registry_module, "SESSIONS_MAX", 2)
    registry, stale = GrantRegistry(tmp_path / "a"), GrantRegistry(tmp_path / "b")
    grant, revoked = registry.add("ann", "admin", token=True)
    token = registry.console_token("wall", "viewer")
    evicted = registry.log_in(token)
    send(registry, stale)
    registry.revoke([grant])
    sessions = [registry.log_in(token) for _ in range(4)]
    send(stale, registry)
    assert valid(registry, revoked, evicted, *sessions) == [False] * 4 + [True] * 2
    assert len(registry.state.revocations) == 2


def test_restored_grants_are_suspended_until_they_are_confirmed(tmp_path: Path) -> None:
    original, peer, new_peer = (GrantRegistry(tmp_path / name) for name in "abc")
    kept, revoked = (original.add(name, "admin", token=True)[1] for name in ("ann", "bob"))
    send(original, peer)
    unshared = original.add("eve", "admin", token=True)[1]
    secrets = kept, revoked, unshared, original.log_in(kept), original.console_token("wall", "viewer")
    stale_peer = GrantRegistry(tmp_path / "d")
    send(original, stale_peer)
    restored = GrantRegistry(shutil.copytree(original.home, tmp_path / "restored"))
    (restored.home / Layout.RESTORE_ID).write_text("1")
    peer.revoke(peer.matching("bob"))
    send(restored, new_peer)
    send(new_peer, restored)
    assert not any(valid(new_peer, *secrets))
    assert valid(restored, *secrets) == [False] * 5
    send(peer, restored)
    assert valid(restored, *secrets) == [True, False, False, False, False]
    send(stale_peer, restored)
    assert valid(restored, secrets[-1]) == [False]
    restored.resume()
    assert valid(restored, *secrets) == [True, False, True, False, True]


def test_a_corrupt_file_is_set_aside_and_grants_nothing(tmp_path: Path) -> None:
    _, token = GrantRegistry(tmp_path).add("ann", "admin", token=True)
    (tmp_path / Layout.ACCESS).write_bytes(b"{\xff")
    registry = GrantRegistry(tmp_path)
    assert valid(registry, token) == [False]
    assert registry.damaged_file.read_bytes() == b"{\xff"


def test_a_failed_write_is_reported_and_changes_nothing(tmp_path: Path) -> None:
    registry = GrantRegistry(tmp_path)
    grant, token = registry.add("ann", "admin", token=True)
    (tmp_path / f"{Layout.ACCESS}.new").mkdir()
    with pytest.raises(Unavailable):
        registry.revoke([grant])
    assert valid(registry, token) == [True]


def test_a_name_must_differ_in_more_than_case(tmp_path: Path) -> None:
    registry = GrantRegistry(tmp_path, lambda: 1000.0)
    registry.console_token("rita", "viewer")
    with pytest.raises(Conflict, match="differs from rita only in case"):
        registry.console_token("Rita", "viewer")
