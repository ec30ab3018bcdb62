"""Decides who may query. The password is an access token, and the user name is ignored."""

import asyncio
from pathlib import Path

from headworks.client.grant import GrantHolder, grants_revision, query_holder, stored_holder
from headworks.errors import Denied
from headworks.foundation.redact import digest_of
from headworks.roles import includes, outside_app

CHECK_S = 1.0  # how often an open connection checks its token
FAILURE_DELAY_S = 1.0


class Login:
    """An accepted token. Every role reads as a viewer does."""

    def __init__(self, home: Path, credential: str, holder: GrantHolder, revision: object) -> None:
        self._home = home
        self._credential = credential
        self._revision = revision
        self.holder = holder

    async def check(self) -> None:
        """Raise Denied if the token was revoked or has expired. This works while the system process is down."""
        revision = grants_revision(self._home)
        if revision != self._revision or self.holder.is_expired:
            self.holder = await asyncio.to_thread(stored_holder, self._home, self._credential)
            self._revision = revision

    async def watch(self) -> None:
        """Run until `check` fails."""
        while True:
            await asyncio.sleep(CHECK_S)
            await self.check()


async def log_in(home: Path, token: str) -> Login:
    """Raises Denied, or Unavailable without the system process, which alone knows of revocations on other servers."""
    credential = digest_of(token)
    revision = grants_revision(home)
    try:
        holder = await asyncio.to_thread(query_holder, home, credential)
    except Denied:
        await asyncio.sleep(FAILURE_DELAY_S)
        hint = "create one with `hw access add NAME --role viewer --token`"
        raise Denied("cannot log in: the password is not a valid access token", hint=hint, sqlstate="28P01") from None
    if holder.app:
        raise outside_app("query the topics of all apps", holder.app)
    if not includes(holder.role, "viewer"):
        raise Denied(f"cannot log in: {holder.name} has the role {holder.role}")
    return Login(home, credential, holder, revision)
