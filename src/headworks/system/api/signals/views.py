"""Endpoints for saved views. Read next: `notebook.py`."""

import asyncio
from typing import Annotated

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from headworks.errors import Conflict, Refused
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.signals.notebook import (
    NAME_CHARS_MAX,
    STATE_CHARS_MAX,
    Entries,
    NotebookEntry,
    SavedView,
)
from headworks.signals.index import natural
from headworks.system.api.alarms.alerts import author_and_note
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of
from headworks.system.api.signals.notebook import BODY_BYTES_MAX, next_version, publish, remove_entry
from headworks.system.api.supervision.requests import sanitize_text


class NewView(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/views. Only the console interprets `state`."""

    name: Annotated[str, Meta(max_length=NAME_CHARS_MAX)]
    state: Annotated[str, Meta(max_length=STATE_CHARS_MAX)]
    by: str = ""


class SavedViews(msgspec.Struct, frozen=True):
    """Response of GET /v1/views, by name."""

    views: list[SavedView]
    schema: str = "hw.views/1"


class StoredView(msgspec.Struct, frozen=True):
    """A saved or deleted view. The `unreachable` servers receive the change when they reconnect."""

    view: SavedView
    unreachable: list[Unreachable]
    schema: str = "hw.view/1"


@endpoint("GET", "/v1/views", role="viewer")
async def views(context: ApiContext, http: Http) -> SavedViews:
    """List the saved views of trends."""
    saved = [entry.view for entry in (await context.notebook.file.entries()).values() if entry.view]
    return SavedViews(sorted(saved, key=lambda view: (natural(view.name), view.id)))


@endpoint("POST", "/v1/views", role="operator", body=NewView)
async def add_view(context: ApiContext, http: Http) -> StoredView:
    """Save a view under a new name."""
    return await _save_view(context, http, None)


@endpoint("POST", "/v1/views/{id}", role="operator", body=NewView)
async def change_view(context: ApiContext, http: Http) -> StoredView:
    """Replace or rename a view."""
    return await _save_view(context, http, http.path_params["id"])


@endpoint("POST", "/v1/views/{id}/remove", role="operator")
async def remove_view(context: ApiContext, http: Http) -> StoredView:
    """Delete a view."""
    removed, unreachable = await remove_entry(context, http.path_params["id"], "view")
    assert removed.view is not None
    return StoredView(removed.view, unreachable)


async def _save_view(context: ApiContext, http: Http, id: str | None) -> StoredView:
    body = await body_of(http, NewView, BODY_BYTES_MAX)
    by, _ = await author_and_note(http, body.by, "")
    redactor = await asyncio.to_thread(context.secrets.redactor)
    if not (name := sanitize_text(redactor.known(body.name), NAME_CHARS_MAX)):
        raise Refused("cannot save a view without a name")

    def edit(entries: Entries) -> NotebookEntry:
        entry = next_version(context, entries, id, "view")
        keeps_name = entry.view is not None and entry.view.name == name  # two servers may have accepted it
        for other in () if keeps_name else entries.values():
            if other.view and other.id != id and other.view.name.casefold() == name.casefold():
                hint = "choose another name, or replace that view"
                raise Conflict(f"cannot save the view: {name!r} exists", hint=hint, code="view_exists", id=other.id)
        return replace(entry, view=SavedView(entry.id, name, redactor.known(body.state), by, entry.changed_at))

    saved, unreachable = await publish(context, edit)
    assert saved.view is not None
    return StoredView(saved.view, unreachable)
