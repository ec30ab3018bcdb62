"""The effect of `shared_topics:` on clients of other users."""

import json
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from headworks.errors import Refused
from headworks.home import Layout
from headworks.streams.access import Access, BrokerUser, Guest
from headworks.streams.broker.authorizer import Authorizer
from headworks.streams.broker.user_permissions import topic_guard
from headworks.streams.protocol.fetch import Fetch
from headworks.streams.protocol.login import SaslHandshake


def request_of(uid: int | None) -> Any:
    return SimpleNamespace(api=Fetch, connection=SimpleNamespace(uid=uid, login=None, edge=None, secure=False))


@pytest.mark.parametrize(
    ("shared", "name", "is_own", "may"),
    [
        (("*",), "orders", False, True),
        (("*",), "logs", True, False),
        (("*", "logs"), "logs", True, True),
        (("log*",), "logs", True, False),  # internal topics must be listed by name
        (("plant.*",), "plant.level", False, True),
        (("plant.*",), "orders", False, False),
        ((), "orders", False, False),
    ],
)
def test_a_guest_sees_only_shared_topics(shared: tuple[str, ...], name: str, is_own: bool, may: bool) -> None:
    guard = topic_guard(Guest({}, shared, shared), Fetch)
    assert guard is not None and guard(name, is_own) is may


def test_a_unit_of_another_user_has_the_platforms_topics_but_not_its_logs(tmp_path: Path) -> None:
    file, authorizer = tmp_path / "runtime" / "broker" / "shared", Authorizer(tmp_path)
    file.parent.mkdir(parents=True)
    file.write_text(json.dumps({"topics": [], "users": [4321]}))
    authorizer.refresh()
    guard = authorizer.guard(request_of(4321).connection)
    assert authorizer.user(request_of(4321)) is None
    assert guard is not None and guard("orders", False) and not guard("logs", True)


def test_the_shared_topic_list_is_reloaded_even_with_an_unchanged_mtime(tmp_path: Path) -> None:
    """File timestamps have a granularity of several milliseconds."""
    file, authorizer = tmp_path / "runtime" / "broker" / "shared", Authorizer(tmp_path)
    file.parent.mkdir(parents=True)
    for topics, may in (('["*"]', True), ("[]", False), ('["orders"]', True)):
        new = file.with_name("new")
        new.write_text(f'{{"topics": {topics}, "users": []}}')
        os.utime(new, (1e9, 1e9))
        new.replace(file)
        authorizer.refresh()
        guest = authorizer.user(request_of(None))
        assert guest is not None
        guard = topic_guard(guest, Fetch)
        assert guard is not None and guard("orders", False) is may


def authorizer_with(home: Path, access: Access) -> Authorizer:
    (home / Layout.BROKER_FOLDER).mkdir(parents=True, exist_ok=True)
    (home / Layout.BROKER_ACCESS).write_bytes(msgspec.json.encode(access))
    (home / Layout.BROKER_GUESTS).write_text(json.dumps({"topics": ["*"], "users": [4321]}))
    authorizer = Authorizer(home)
    authorizer.refresh()
    return authorizer


@pytest.mark.parametrize(("uid", "secure", "local_login"), [(None, True, False), (4322, False, True)])
def test_only_the_handshake_precedes_a_required_login(
    tmp_path: Path, uid: int | None, secure: bool, local_login: bool
) -> None:
    authorizer, request = authorizer_with(tmp_path, Access(local_login=local_login)), request_of(uid)
    request.connection.secure = secure
    with pytest.raises(Refused, match="has not authenticated"):
        authorizer.user(request)
    request.api = SaslHandshake
    assert authorizer.user(request) is None
    assert [authorizer.user(request_of(known)) for known in (os.getuid(), 4321)] == [None, None]


def test_a_session_ends_with_its_user_or_password(tmp_path: Path) -> None:
    alice, request = BrokerUser({}, read=("orders",)), request_of(None)
    authorizer = authorizer_with(tmp_path, Access(users={"alice": alice}))
    request.connection.login = ("alice", alice.keys)
    assert authorizer.user(request) == alice
    for login in (("alice", {"SCRAM-SHA-256": "previous keys"}), ("removed", alice.keys)):
        request.connection.login = login
        with pytest.raises(Refused, match="removed or the password changed"):
            authorizer.user(request)
