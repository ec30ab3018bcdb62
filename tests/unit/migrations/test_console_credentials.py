"""The credentials of `runtime/console/access.json` are imported once, and survive a fallback to 0.6.0."""

import errno
import json
from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.foundation.redact import digest_of
from headworks.home import Layout
from headworks.host.grant_files import read_grants, write_grants
from headworks.migrations.console_credentials import FILE, grants_after_import, import_console_credentials
from headworks.migrations.home_files import migrate_files
from headworks.model.access.grants import AccessGrant, AccessState, Credential, Revocation
from headworks.system.access.registry import GrantRegistry

NOW, SERVER = 1000.0, "a1"


def entry(secret: str, kind: str = "token", name: str = "", **fields: object) -> dict[str, object]:
    return {"digest": digest_of(secret), "kind": kind, "name": name or secret, "role": "viewer"} | fields


def write_old_file(home: Path, *entries: dict[str, object]) -> None:
    (home / FILE).parent.mkdir(parents=True, exist_ok=True)
    (home / FILE).write_text(json.dumps(entries))


def write_grants_of_060(home: Path) -> None:
    """The console tokens `wall` and `door`, that of another server, and the token `ann` of `hw access`."""
    state = AccessState(server=SERVER)
    for name, server in (("wall", SERVER), ("door", SERVER), ("peer", "b2"), ("ann", "")):
        grant = AccessGrant(f"{name}-grant", name, "viewer", server=server)
        state = state.adding(grant, Credential(digest_of(name), grant.id, "token", server=server))
    write_grants(home, state)


def accepted(home: Path, *secrets: str) -> list[str]:
    return [secret for secret in secrets if read_grants(home, NOW).lookup(digest_of(secret), NOW)]


def governed_by_the_old_file(home: Path) -> list[str]:
    """The grants whose credentials 0.6.0 revokes if the old file is missing."""
    state = read_grants(home, NOW)
    return [grant.name for grant in state.grants.values() if grant.server == state.server]


def test_tokens_sessions_and_links_of_030_keep_their_roles_and_times(tmp_path: Path) -> None:
    write_old_file(
        tmp_path,
        entry("session", "session", "wall", role="operator", token="wall", since_at=20.0, until_at=2000.0),
        entry("wall", role="operator", since_at=10.0),
        entry("link", "link", "wall", since_at=30.0, until_at=1500.0),
    )
    import_console_credentials(tmp_path, NOW)
    state = read_grants(tmp_path, NOW)
    session, wall, link = map(digest_of, ("session", "wall", "link"))
    assert list(state.grants.values()) == [
        AccessGrant(digest_of(wall), "wall", "operator", since_at=10.0, server=state.console_scope),
        AccessGrant(digest_of(link), "wall", "viewer", since_at=30.0, server=state.console_scope),
    ]
    assert list(state.credentials.values()) == [
        Credential(session, digest_of(wall), "session", 20.0, 2000.0, state.server, parent=wall),
        Credential(wall, digest_of(wall), "token", 10.0, 0.0, state.server),
        Credential(link, digest_of(link), "link", 30.0, 1500.0, state.server),
    ]
    assert not (tmp_path / FILE).exists()


def test_changes_that_only_the_old_file_has_are_applied(tmp_path: Path) -> None:
    write_grants_of_060(tmp_path)
    write_old_file(tmp_path, entry("wall"), entry("session", "session", "wall", token="wall"), entry("new"))
    import_console_credentials(tmp_path, NOW)
    assert accepted(tmp_path, "wall", "door", "ann", "peer", "session", "new") == ["wall", "ann", "session", "new"]
    state = read_grants(tmp_path, NOW)
    assert state.credentials[digest_of("session")].grant == "wall-grant"
    assert state.revocations == {digest_of("door"): Revocation(is_cluster_wide=False, at=NOW, until_at=0.0)}
    assert (state.grants["peer-grant"].server, state.grants["ann-grant"].server) == ("b2", "")


def test_the_old_file_cannot_change_a_known_credential(tmp_path: Path) -> None:
    write_grants_of_060(tmp_path)
    write_old_file(tmp_path, entry("peer", role="operator"), entry("wall", role="operator"))
    import_console_credentials(tmp_path, NOW)
    assert accepted(tmp_path, "peer", "wall") == ["wall"]
    assert {grant.role for grant in read_grants(tmp_path, NOW).grants.values()} == {"viewer"}


@pytest.mark.parametrize("content", [b"", b'["\xff"]', b'[{"digest": "\xff"}]', b"{}"])
def test_a_corrupt_old_file_ends_only_its_own_credentials(tmp_path: Path, content: bytes) -> None:
    write_grants_of_060(tmp_path)
    write_old_file(tmp_path)
    (tmp_path / FILE).write_bytes(content)
    import_console_credentials(tmp_path, NOW)
    assert accepted(tmp_path, "wall", "door", "ann") == ["ann"]


def test_nothing_depends_on_the_old_file_after_a_fallback(tmp_path: Path) -> None:
    write_grants_of_060(tmp_path)
    write_old_file(tmp_path, entry("wall"), entry("door"))
    registry = GrantRegistry(tmp_path, lambda: NOW)  # without a start, as in `hw access rm` on a stopped platform
    registry.revoke(registry.matching("door"))
    token = registry.console_token("new", "viewer")
    session = registry.log_in(registry.console_link("bob", "viewer"))
    assert accepted(tmp_path, "wall", "door", token, session) == ["wall", token, session]
    assert not (tmp_path / FILE).exists() and governed_by_the_old_file(tmp_path) == []
    assert not any(revocation.is_cluster_wide for revocation in registry.state.revocations.values())


def test_the_file_that_060_writes_after_a_fallback_revokes_no_imported_credential(tmp_path: Path) -> None:
    write_old_file(tmp_path, entry("wall"))
    import_console_credentials(tmp_path, NOW)
    write_old_file(tmp_path, entry("later"))
    import_console_credentials(tmp_path, NOW)
    assert accepted(tmp_path, "wall", "later") == ["wall", "later"]


@pytest.mark.parametrize("step", ["replace", "remove_durably"])
def test_an_interrupted_import_is_repeated_before_any_grant_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    write_grants_of_060(tmp_path)
    write_old_file(tmp_path, entry("wall"), entry("new"))
    expected = grants_after_import(tmp_path, NOW).credentials
    registry = GrantRegistry(tmp_path, lambda: NOW)
    with monkeypatch.context() as patch:
        patch.setattr(files, step, fail)
        migrate_files(tmp_path)  # the units start nevertheless
        with pytest.raises(Unavailable):
            registry.matching("wall")
        assert (tmp_path / FILE).exists()
    assert registry.state.credentials == expected == grants_after_import(tmp_path, NOW).credentials
    registry.revoke(registry.matching("wall"))
    migrate_files(tmp_path)
    assert accepted(tmp_path, "wall", "door", "new") == ["new"]


def test_a_start_syncs_the_grants_before_it_deletes_the_old_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_old_file(tmp_path, entry("wall"))
    syncs = []
    monkeypatch.setattr(files, "sync", lambda path: syncs.append((path.name, (tmp_path / FILE).exists())))
    migrate_files(tmp_path)
    assert syncs == [("system", True), ("console", False)]
    assert (tmp_path / Layout.SYSTEM_FOLDER).stat().st_mode & 0o777 == 0o700


def test_the_old_file_is_imported_after_corrupt_grants_are_set_aside(tmp_path: Path) -> None:
    write_grants_of_060(tmp_path)
    write_old_file(tmp_path, entry("wall"))
    (tmp_path / Layout.ACCESS).write_text("{")
    migrate_files(tmp_path)
    registry = GrantRegistry(tmp_path, lambda: NOW)
    assert [grant.name for grant in registry.grants()] == ["wall"]
    assert registry.damaged_file.read_text() == "{"


def test_a_restore_suspends_the_imported_tokens_too(tmp_path: Path) -> None:
    write_grants_of_060(tmp_path)
    write_old_file(tmp_path, entry("wall"))
    (tmp_path / Layout.RESTORE_ID).write_text("1")
    import_console_credentials(tmp_path, NOW)
    assert accepted(tmp_path, "wall", "door", "ann") == []
