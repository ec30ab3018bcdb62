"""Acting for an access grant, as the console and the SSH forced command do.

Requests for a credential are sent to `/as/CREDENTIAL/…`. Unlike a header, that prefix cannot be ignored by an older
system process. The credential is not kept in the environment, where a platform or build would inherit it.
"""

import json
import os
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

lazy from msgspec import DecodeError

from headworks.client import Client, calls
from headworks.errors import Denied, Unavailable, from_dict
from headworks.home import Layout
from headworks.roles import grant_ended
lazy from headworks.host.grant_files import read_grants
lazy from headworks.model.access.grants import role_of

POLL_S = 0.25


class GrantHolder(NamedTuple):
    """The user of a credential. `until_at` is 0 if it does not expire."""

    name: str
    role: str
    app: str = ""
    until_at: float = 0.0

    @property
    def is_expired(self) -> bool:
        """Whether the credential has expired."""
        return 0 < self.until_at <= time.time()


def act_as(credential: str) -> None:
    """Send all further requests of this process for a credential."""
    calls.Acting.process = credential


@contextmanager
def acting_as(credential: str) -> Iterator[None]:
    """Override `act_as` in this thread or task."""
    token = calls.Acting.override.set(credential)
    try:
        yield
    finally:
        calls.Acting.override.reset(token)


def as_platform() -> AbstractContextManager[None]:
    """Suspend `act_as`, for data that a command needs but does not print."""
    return acting_as("")


def shell_user(name: str) -> str:
    """The credential of a person who has the platform's account. It only sets the name in the history."""
    return f"shell.admin.{name.encode(errors='replace').hex()}"


def proxy_user(name: str, role: str) -> str:
    """The credential of a user whom the console's reverse proxy has authenticated."""
    return f"proxy.{role}.{name.encode(errors='replace').hex()}"


def query_holder(home: Path, credential: str) -> GrantHolder:
    """Look up a credential in the system process. Raises Denied or Unavailable."""
    if not credential.isalnum():
        raise grant_ended()
    with acting_as(credential):
        status, body = Client(home).exchange("GET", "/v1/access/self")
    response = json.loads(body)
    if status != 200:
        raise from_dict(response)
    return GrantHolder(*(response[field] for field in GrantHolder._fields))


def stored_holder(home: Path, credential: str) -> GrantHolder:
    """Look up a credential in the files. Raises Denied."""
    try:
        match = read_grants(home, time.time()).lookup(credential, time.time())
    except (OSError, DecodeError) as error:
        raise Denied(f"cannot read the access grants: {error}") from None
    if match is None:
        raise grant_ended()
    grant, stored = match
    return GrantHolder(grant.name, role_of(grant, stored), grant.app, stored.until_at)


def identify(home: Path, credential: str) -> GrantHolder:
    """Look up a credential, even while the platform is down. Raises Denied."""
    try:
        return query_holder(home, credential)
    except Unavailable:
        return stored_holder(home, credential)


def grants_revision(home: Path) -> object:
    """A cheap value that changes with every change of a grant."""
    try:
        status = os.stat(home / Layout.ACCESS)
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size


def wait_until_ended(home: Path, credential: str) -> None:
    """Block until a credential is revoked or expires, also while the platform is down."""
    time.sleep(POLL_S)  # a short command finishes without the imports of `stored_holder`
    while True:
        revision = grants_revision(home)
        try:
            holder = stored_holder(home, credential)
        except Denied:
            return
        while grants_revision(home) == revision and not holder.is_expired:
            time.sleep(POLL_S)
