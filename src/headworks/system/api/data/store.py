"""Endpoints for the store. Users keep their entries below `/user`, where `change` triggers can watch them.

    curl … -X PUT --data-binary @bread.json http://hw/v1/store/user/recipes/bread
    curl … http://hw/v1/store/user/recipes/bread

All entries are readable, because they hold no secrets, but only the platform writes its own.

Each node has its own store. Keys below `/shared` are in the cluster store, so an entry below `/shared/user` is the same
on every node.

Read next: `headworks/store/` (the store), `system/scheduling/store_changes.py` (the triggers).
"""

import msgspec
from starlette.responses import Response

from headworks.errors import Denied, NotFound, Refused
from headworks.model.keys import key_fault
from headworks.store import Entry, Get, GetResult, List, ListResult, Store
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import content
from headworks.system.loop.large_entries import is_chunked, prefix_of, reassemble

USER_PREFIX = "/user/"
SHARED = "/shared"
ENTRIES_MAX = 10_000  # per response; `more` indicates truncation
PAGE = 200  # entries whose values are in memory at once


class EntryShape(msgspec.Struct, frozen=True):
    """An entry without its value."""

    key: str
    revision: int
    size_bytes: int


class Entries(msgspec.Struct, frozen=True):
    """Response of GET /v1/store. If `more` is true, pass the last key as `after` to continue."""

    entries: list[EntryShape]
    more: bool = False
    schema: str = "hw.store/1"


def _shape(entry: Entry, root: str) -> EntryShape:
    return EntryShape(root + entry.key, entry.mod_rev, len(entry.value))


def _checked(key: str) -> str:
    if fault := key_fault(key):
        raise Refused(f"cannot use the key {key[:80]!r}: {fault}", hint="use a key such as /user/recipes/bread")
    return key


def _key(http: Http) -> str:
    return _checked(f"/{http.path_params['key']}")


def _own_key(http: Http) -> str:
    key = _key(http)
    if not key.startswith((USER_PREFIX, SHARED + USER_PREFIX)):
        hint = f"use a key under {USER_PREFIX}, or under {SHARED}{USER_PREFIX} for cluster-wide entries"
        raise Denied(f"cannot write {key}: the key is reserved for the platform", hint=hint)
    return key


def store_with(context: ApiContext, key: str) -> tuple[Store, str]:
    """Return the store that holds a key, and the prefix under which the API mounts that store."""
    if f"{key}/".startswith(f"{SHARED}/") and context.nodes.shared is not None:
        return context.nodes.shared, SHARED
    if key.startswith(SHARED + USER_PREFIX):
        raise NotFound(
            f"cannot find {key}: this platform is not part of a cluster", hint=f"use a key under {USER_PREFIX}"
        )
    return context.store, ""


@endpoint("GET", "/v1/store", role="admin", query=("prefix", "after"))
async def entries(context: ApiContext, http: Http) -> Entries:
    """List store keys under `prefix`."""
    prefix, after = http.query_params.get("prefix", USER_PREFIX).rstrip("/"), http.query_params.get("after")
    store, root = store_with(context, _checked(prefix) if prefix else "/")
    store_prefix, last = prefix.removeprefix(root) or "/", after.removeprefix(root) if after is not None else None
    shapes: list[EntryShape] = []
    more = True
    while more and len(shapes) < ENTRIES_MAX:
        page = await store.list(store_prefix, limit=PAGE, after=last)
        shapes += [_shape(entry, root) for entry in page.entries]
        more, last = page.more, page.entries[-1].key if page.entries else last
    return Entries(shapes, more)


@endpoint("GET", "/v1/store/{key:path}", role="admin")
async def read(context: ApiContext, http: Http) -> Response:
    """Get the value of a store entry.

    Its revision is the ETag.
    """
    key = _key(http)
    store, root = store_with(context, key)
    entry = (await store.get(key.removeprefix(root) or "/")).entry if key != root else None
    if entry is None:
        raise NotFound(f"cannot find the entry {key}", hint="list entries with `hw store ls`", code="no_such_entry")
    value = entry.value
    if is_chunked(value) and not key.startswith(USER_PREFIX) and not root:
        entry, value = await _read_chunked(context.store, key)
    return Response(value, media_type="application/octet-stream", headers={"etag": f'"{entry.mod_rev}"'})


async def _read_chunked(store: Store, key: str) -> tuple[Entry, bytes]:
    """Read a chunked entry in one transaction."""
    fetched, listed = (await store.txn((), (Get(key), List(prefix_of(key))))).results
    assert isinstance(fetched, GetResult) and isinstance(listed, ListResult)
    if fetched.entry is None:
        raise NotFound(f"cannot find the entry {key}: it was deleted", code="no_such_entry")
    return fetched.entry, reassemble(key, fetched.entry.value, {chunk.key: chunk.value for chunk in listed.entries})


@endpoint("PUT", "/v1/store/{key:path}", role="admin", body=bytes)
async def write(context: ApiContext, http: Http) -> Entries:
    """Set an entry under /user or /shared/user to the request body."""
    key = _own_key(http)
    store, root = store_with(context, key)
    value = await content(http, store.limits.value_bytes_max)
    revision = await store.put(key.removeprefix(root), value)
    return Entries([EntryShape(key, revision, len(value))])


@endpoint("DELETE", "/v1/store/{key:path}", role="admin")
async def remove(context: ApiContext, http: Http) -> Entries:
    """Delete an entry under /user or /shared/user.

    A missing key is not an error.
    """
    key = _own_key(http)
    store, root = store_with(context, key)
    await store.delete(key.removeprefix(root))
    return Entries([])
