"""Stores the changes of `views.py` and `notes.py`, and exchanges them with other servers.

Secrets are removed from a text before it is stored, because every viewer and server can read it.

Read next: `system/signals/notebook.py`.
"""

import asyncio
import secrets
from collections.abc import Callable
from typing import Literal

from msgspec.structs import replace

from headworks.errors import NotFound
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.signals.notebook import (
    Entries,
    NotebookEntries,
    NotebookEntry,
)
from headworks.nodes.identity import require_server
from headworks.system.api.alarms.alerts import unreachable_nodes
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of
from headworks.system.signals import notebook

BODY_BYTES_MAX = 128 << 10
Kind = Literal["view", "note"]


@endpoint("POST", notebook.PATH, body=NotebookEntries, nodes=True)
async def exchange_notebook(context: ApiContext, http: Http) -> NotebookEntries:
    """Exchange views and notes with another server."""
    require_server(context.nodes.identity, "exchange views and notes")
    return await context.notebook.file.respond(await body_of(http, NotebookEntries))


async def remove_entry(context: ApiContext, id: str, kind: Kind) -> tuple[NotebookEntry, list[Unreachable]]:
    """Returns the entry as it was."""
    removed = list[NotebookEntry]()

    def edit(entries: Entries) -> NotebookEntry:
        removed.append(next_version(context, entries, id, kind))
        return replace(removed[0], view=None, note=None)

    _, unreachable = await publish(context, edit)
    return removed[0], unreachable


def next_version(context: ApiContext, entries: Entries, id: str | None, kind: Kind) -> NotebookEntry:
    """Without an ID, a new entry. An ID of the other kind is not found, because their roles differ."""
    now = context.clock.now().wall
    if id is None:
        return NotebookEntry(secrets.token_hex(6), 1, now)
    entry = entries.get(id)
    if entry is None or (entry.view if kind == "view" else entry.note) is None:
        raise NotFound(f"cannot find the {kind} {id[:80]!r}", hint="someone may have deleted it", code=f"no_{kind}")
    return replace(entry, version=entry.version + 1, changed_at=now)


async def publish(
    context: ApiContext, edit: Callable[[Entries], NotebookEntry]
) -> tuple[NotebookEntry, list[Unreachable]]:
    """Store a change, and send it to the other servers."""
    entry = await asyncio.shield(context.notebook.file.change(edit))
    return entry, unreachable_nodes(context, await context.notebook.synchronize())
