"""Decides which topics are accessible to *guests*: clients of other OS users or on other machines.

Internal topics hold unit output, store entries and session variables, so a guest sees one only if `shared_topics:` in
platform.yaml names it. Other topics must match a pattern in that list, which is empty by default. The system process
writes the list to `runtime/broker/shared`, along with the UIDs of units that set `user:`, which may use all topics
except internal ones.

Guests are authorized like accounts (`user_permissions.py`), so they cannot administer anything or use the groups of
units. TLS clients must always log in; loopback guests only with `broker: {local_login: true}`.

Read next: `foundation/local_users.py` identifies the OS user, and `Log.guard` checks each topic.
"""

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from headworks.errors import Refused
from headworks.foundation.local_users import ROOT
from headworks.home import Layout
from headworks.native.accounts import real_uid
from headworks.streams.access import AccessFile, BrokerUser, ChangingFile, Guest
from headworks.streams.broker.pending_request import Connection, PendingRequest
from headworks.streams.log.log import Guard
from headworks.streams.protocol.api import ApiVersions
from headworks.streams.protocol.login import SaslAuthenticate, SaslHandshake

BEFORE_LOGIN = {ApiVersions, SaslAuthenticate, SaslHandshake}


class Authorizer:
    """Determines the permissions of each client. `is_reserved`: whether a group belongs to the platform."""

    def __init__(self, home: Path, is_reserved: Callable[[str], bool] = lambda _name: False) -> None:
        self._file = ChangingFile(home / Layout.BROKER_GUESTS)
        self.access = AccessFile(home)
        self._guest = Guest({}, (), (), is_reserved=is_reserved)
        self._trusted_uids = {ROOT, real_uid()}
        self._unit_users = frozenset[int]()

    def guard(self, connection: Connection) -> Guard | None:
        """The topic guard for a client without a `user`, or None if it is unrestricted."""
        if connection.uid in self._trusted_uids:
            return None
        shared = self._guest.read
        return lambda name, is_own: not is_own or name in shared

    def must_log_in(self, connection: Connection) -> bool:
        """Whether this client must authenticate before making other requests."""
        is_known = connection.uid in self._trusted_uids or connection.uid in self._unit_users
        return connection.edge is None and (connection.secure or (self.access.now.local_login and not is_known))

    def user(self, pending: PendingRequest) -> BrokerUser | None:
        """The account that has logged in, or the guest; None for the platform's own programs and units."""
        connection = pending.connection
        if isinstance(connection.edge, BrokerUser):
            return connection.edge
        if connection.login is None:
            if connection.uid in self._trusted_uids or pending.api in BEFORE_LOGIN:
                return None
            if not self.must_log_in(connection):
                return None if connection.uid in self._unit_users else self._guest
            raise Refused(f"cannot handle {pending.api.name}: the client has not authenticated")
        name, keys = connection.login
        user = self.access.now.users.get(name)
        if user is None or user.keys != keys:
            raise Refused(f"cannot continue the session of {name!r}: the user was removed or the password changed")
        return user

    def refresh(self) -> None:
        """Reload the access files if they have changed."""
        self.access.refresh()
        if content := self._file.changed_content():
            with suppress(ValueError, KeyError, TypeError):
                shared = json.loads(content)
                topics, self._unit_users = tuple(map(str, shared["topics"])), frozenset(map(int, shared["users"]))
                self._guest = replace(self._guest, read=topics, write=topics)
