"""Endpoints for the notes on trends; `annotations.py` lists them. Read next: `notebook.py`."""

import asyncio

import msgspec
from msgspec.structs import replace

from headworks.errors import Refused
from headworks.model.alarms.controls import Time
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.signals.notebook import (
    Entries,
    NotebookEntry,
    NoteDevices,
    TrendNote,
)
from headworks.system.api.alarms.alerts import author_and_note
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of
from headworks.system.api.signals.notebook import BODY_BYTES_MAX, next_version, publish, remove_entry


class NewTrendNote(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/notes. Without `until`, the note is about an instant."""

    since: Time
    devices: NoteDevices
    text: str
    until: Time | None = None
    by: str = ""


class StoredNote(msgspec.Struct, frozen=True):
    """A saved or deleted note. The `unreachable` servers receive the change when they reconnect."""

    note: TrendNote
    unreachable: list[Unreachable]
    schema: str = "hw.note/1"


@endpoint("POST", "/v1/notes", role="responder", body=NewTrendNote)
async def add_trend_note(context: ApiContext, http: Http) -> StoredNote:
    """Add a note to the trends of some devices."""
    return await _save_note(context, http, None)


@endpoint("POST", "/v1/notes/{id}", role="responder", body=NewTrendNote)
async def change_trend_note(context: ApiContext, http: Http) -> StoredNote:
    """Replace a note, which keeps its first author."""
    return await _save_note(context, http, http.path_params["id"])


@endpoint("POST", "/v1/notes/{id}/remove", role="responder")
async def remove_trend_note(context: ApiContext, http: Http) -> StoredNote:
    """Delete a note."""
    removed, unreachable = await remove_entry(context, http.path_params["id"], "note")
    assert removed.note is not None
    return StoredNote(removed.note, unreachable)


async def _save_note(context: ApiContext, http: Http, id: str | None) -> StoredNote:
    body = await body_of(http, NewTrendNote, BODY_BYTES_MAX)
    redactor = await asyncio.to_thread(context.secrets.redactor)
    by, text = await author_and_note(http, body.by, redactor.known(body.text))
    if not text:
        raise Refused("cannot save an empty note")
    if body.until is not None and body.until < body.since:
        raise Refused("cannot save the note: its period ends before it begins")
    devices = tuple(dict.fromkeys(replace(device, key=redactor.known(device.key)) for device in body.devices))

    def edit(entries: Entries) -> NotebookEntry:
        entry = next_version(context, entries, id, "note")
        note = TrendNote(entry.id, body.since, body.until, devices, text, by, entry.changed_at)
        if entry.note is not None:
            note = replace(note, by=entry.note.by, at=entry.note.at, edited_by=by, edited_at=entry.changed_at)
        return replace(entry, note=note)

    saved, unreachable = await publish(context, edit)
    assert saved.note is not None
    return StoredNote(saved.note, unreachable)
