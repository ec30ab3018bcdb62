"""Lists the writes and deletions in the store: `/v1/changes?prefix=/user/recipes&after=12`."""

from contextlib import aclosing

import msgspec

from headworks.errors import Conflict, Refused
from headworks.store.types import Token
from headworks.system.api.context import ApiContext
from headworks.system.api.data.store import store_with
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import number
from headworks.system.scheduling.store_changes import concerns, parent


class ChangeShape(msgspec.Struct, frozen=True):
    """An entry of the store that was written or removed."""

    key: str
    revision: int
    removed: bool = False


class Changed(msgspec.Struct, frozen=True):
    """Response of GET /v1/changes. Pass `revision` as `after` to continue."""

    changes: list[ChangeShape]
    revision: int
    schema: str = "hw.changes/1"


@endpoint("GET", "/v1/changes", role="admin", query=("prefix",), numbers=("after",))
async def changes(context: ApiContext, http: Http) -> Changed:
    """List store changes under `prefix`.

    Starts at the revision `after`, by default the current one.
    """
    prefix = http.query_params.get("prefix", "/user")
    if not f"{prefix}/".startswith(("/user/", "/shared/user/")):
        message = f"cannot watch {prefix}: only keys under /user and /shared/user can be watched"
        raise Refused(message, code="not_yours")
    store, root = store_with(context, prefix)
    prefix = prefix.removeprefix(root)
    token = (await store.status()).token
    after = int(number(http, "after", token.rev, 2**62))
    shapes: list[ChangeShape] = []
    try:
        since = Token(token.store_id, token.epoch, after)
        async with aclosing(store.watch(parent(prefix), since=since)) as batches:
            async for batch in batches:
                events = [event for event in batch.events if concerns(prefix, event.key)]
                shapes += [ChangeShape(root + event.key, batch.rev, event.deleted) for event in events]
                after = batch.rev
                if not batch.events:  # the first empty batch means that the watch has caught up
                    break
    except Conflict:  # the revision was compacted: report the entries modified since then
        listing = await store.list(parent(prefix))
        newer = [entry for entry in listing.entries if entry.mod_rev > after and concerns(prefix, entry.key)]
        shapes = [ChangeShape(root + entry.key, entry.mod_rev) for entry in newer]
        after = listing.rev
    return Changed(shapes, after)
