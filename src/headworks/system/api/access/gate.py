"""Authenticates requests to `/as/CREDENTIAL/…`, and aborts them when the credential ends.

Only the platform's own user gets this far, so the prefix can only narrow its access. `client/grant.py` adds it.
"""

import asyncio
import re
from typing import Any

from headworks.errors import Error
from headworks.foundation.http_server import error_response
from headworks.model.access.grants import role_of
from headworks.roles import grant_ended
from headworks.system.api.access.caller import SCOPE_KEY, Caller
from headworks.system.api.context import ApiContext
from headworks.system.api.supervision.requests import sanitize_text

PREFIX = "/as/"
_VOUCHED = re.compile(r"(shell|proxy)\.(\w+)\.((?:[0-9a-f]{2})+)")


class GrantGate:
    """Passes HTTP requests with the prefix to `for_grants`, and all others to `app`."""

    def __init__(self, context: ApiContext, app: Any, for_grants: Any) -> None:
        self._context, self.app, self._for_grants = context, app, for_grants

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] != "http" or not scope["path"].startswith(PREFIX):
            await self.app(scope, receive, send)
            return
        credential, _, path = scope["path"].removeprefix(PREFIX).partition("/")
        try:
            caller = await self._authenticate(credential)
        except Error as error:
            await error_response(error)(scope, receive, send)
            return
        scope = {**scope, "path": f"/{path}", SCOPE_KEY: caller}
        if caller.credential and scope["method"] == "GET":
            await self._serve_until_ended(caller, scope, receive, send)
        else:  # a change that has begun is completed
            await self._for_grants(scope, receive, send)

    async def _authenticate(self, id: str) -> Caller:
        if vouched := _VOUCHED.fullmatch(id):
            name = sanitize_text(bytes.fromhex(vouched[3]).decode(errors="replace"))
            return Caller(name, vouched[2], in_console=vouched[1] == "proxy")
        access = self._context.access
        match = access.registry.lookup(id)
        if match is not None and not match[0].server:
            await access.catch_up()
            match = access.registry.lookup(id)
        if match is None or match[1].kind == "link":
            raise grant_ended()
        grant, credential = match
        access.registry.note_use(id)
        return Caller(
            grant.name, role_of(grant, credential), grant.app, credential.kind != "key", id, credential.until_at
        )

    async def _serve_until_ended(self, caller: Caller, scope: Any, receive: Any, send: Any) -> None:
        has_responded = False

        async def forward(message: Any) -> None:
            nonlocal has_responded
            has_responded = True
            await send(message)

        serving = asyncio.create_task(self._for_grants(scope, receive, forward))
        ending = asyncio.create_task(self._context.access.registry.until_ended(caller.credential))
        try:
            done, _ = await asyncio.wait([serving, ending], return_when=asyncio.FIRST_COMPLETED)
        finally:
            serving.cancel()
            ending.cancel()
        if serving in done:
            serving.result()
        elif not has_responded:  # otherwise the server closes the connection
            await error_response(grant_ended())(scope, receive, send)
