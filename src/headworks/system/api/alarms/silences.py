"""Endpoints for silences (`model/alarms/controls.py`)."""

import asyncio
import glob
import secrets
from urllib.parse import unquote

import msgspec
from msgspec.structs import replace

from headworks.errors import NotFound, Refused
from headworks.foundation.durations import span
from headworks.foundation.redact import MARK
from headworks.model.alarms.controls import (
    CONTROLS_MAX,
    NOTE_CHARS_MAX,
    PATTERN_CHARS_MAX,
    SILENCE_S_MAX,
    WILDCARDS_MAX,
    AlertControlsChanged,
    Silence,
    Time,
)
from headworks.model.alarms.rules import split_alarm_id
from headworks.model.alarms.silence_terms import Coverage, Covered, rule_pattern
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.label_selectors import device_selectors
from headworks.model.search import Search
from headworks.system.alarms.shapes import SilenceShape, silence_shape
from headworks.system.api.alarms.alerts import author_and_note, original_id
from headworks.system.api.alarms.known_plant import known_plant
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.events.recording import attach_details
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import body_of, is_set

ADVANCE_S_MAX = 366 * 86400.0
NO_MATCH = "the silence matches no open alert, and no known device, rule or unit"


class NewSilence(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/silences. `pattern` has search terms that name devices, rules, units, labels or alert IDs.

    If `exact`, it is one literal name. With `labels`, only
    the alerts of devices that match all these selectors are silenced.
    """

    pattern: str
    duration_s: float
    from_at: Time | None = None
    exact: bool = False
    note: str = ""
    by: str = ""
    labels: tuple[str, ...] = ()


class SilenceEnd(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/silences/{id}."""

    by: str = ""


class Silences(msgspec.Struct, frozen=True):
    """Response of GET /v1/silences."""

    silences: list[SilenceShape]
    schema: str = "hw.silences/1"


class StoredSilence(msgspec.Struct, frozen=True):
    """A new or ended silence. The `unreachable` nodes receive it when they reconnect."""

    silence: SilenceShape
    unreachable: list[Unreachable]
    warning: str = ""
    coverage: Coverage | None = None
    schema: str = "hw.silence/1"


class SilencePreview(msgspec.Struct, frozen=True):
    """Response of GET /v1/silences/preview. `pattern` and `labels` are resolved, and `title` is the listed form.

    With `ending`, those three are empty, and `still_silenced` has the open alerts that another silence also covers.
    """

    title: str
    pattern: str
    labels: tuple[str, ...]
    coverage: Coverage
    warning: str
    still_silenced: Covered | None = None
    schema: str = "hw.silence.preview/1"


@endpoint("GET", "/v1/silences", role="viewer", query=("search", "all", "redacted"))
async def silences(context: ApiContext, http: Http) -> Silences:
    """List active and planned silences; `all=1` includes those that have ended recently."""
    now = context.clock.now().wall
    search = Search(http.query_params.get("search", ""))
    redactor = await redactor_for(context, http)
    hide = redactor.known if redactor else str
    stored = sorted(context.controller.state.alert_controls.silences.values(), key=lambda item: item.from_at)
    listed = [silence_shape(item, now) for item in stored if is_set(http, "all") or item.state_at(now) != "expired"]

    def is_match(item: SilenceShape) -> bool:
        state = "planned" if item.state == "pending" else item.state
        return search.finds(item.id, hide(unquote(item.pattern)), state, item.by, hide(item.note), item.node)

    return Silences(await asyncio.to_thread(lambda: list(filter(is_match, listed))) if search else listed)


@endpoint("GET", "/v1/silences/preview", role="responder", query=("pattern", "exact", "label*", "ending"))
async def preview_silence(context: ApiContext, http: Http) -> SilencePreview:
    """Show what a silence would cover, without saving it. `ending` selects a stored one by its ID instead."""
    query = http.query_params
    if "ending" in query:
        return await _preview_end(context, _stored(context, query["ending"]))
    request = NewSilence(query.get("pattern", ""), 0, exact=is_set(http, "exact"), labels=tuple(query.getlist("label")))
    silence, coverage = await _draft(context, request)
    pattern = request.pattern if request.exact else silence.glob
    return SilencePreview(silence.pattern, pattern, silence.labels, coverage, NO_MATCH if coverage.is_empty else "")


async def _preview_end(context: ApiContext, silence: Silence) -> SilencePreview:
    now = context.clock.now().wall
    stored = context.controller.state.alert_controls.silences.values()
    active = [item for item in stored if item.state_at(now) == "active"]
    plant = await known_plant(context)
    return await asyncio.to_thread(
        lambda: SilencePreview("", "", (), plant.coverage(silence), "", plant.still_silenced(silence, active))
    )


def _stored(context: ApiContext, id: str) -> Silence:
    if (silence := context.controller.state.alert_controls.silences.get(id)) is None:
        hint = "list IDs with `hw alert silences`"
        raise NotFound(f"cannot find the silence {id[:80]!r}", hint=hint, code="no_silence")
    return silence


@endpoint("POST", "/v1/silences", role="responder", body=NewSilence)
async def add_silence(context: ApiContext, http: Http) -> StoredSilence:
    """Suppress the notifications of matching alerts for a limited time."""
    body, now = await body_of(http, NewSilence), context.clock.now().wall
    by, note = await author_and_note(http, body.by, body.note)
    from_at = now if body.from_at is None else body.from_at
    if not 1 <= body.duration_s <= SILENCE_S_MAX:
        raise Refused(f"cannot add the silence: it must last between 1 s and {span(SILENCE_S_MAX)}")
    if not now - body.duration_s < from_at <= now + ADVANCE_S_MAX:
        raise Refused("cannot add the silence: it must end in the future, and begin within a year")
    draft, coverage = await _draft(context, body)
    if body.exact:
        draft = _selecting(context, await original_id(context, body.pattern), draft.labels, is_exact=True)
    if MARK in unquote(draft.pattern):
        raise Refused("cannot add the silence: its key is redacted", hint="use a pattern with `*` instead")
    until_at = from_at + body.duration_s
    silence = replace(draft, id=secrets.token_hex(6), from_at=from_at, until_at=until_at, by=by, note=note)
    stored = [item for item in context.controller.state.alert_controls.silences.values() if item.until_at > now]
    wildcards = sum(item.has_wildcards and not item.ended_at for item in stored)
    if len(stored) >= CONTROLS_MAX or (silence.has_wildcards and wildcards >= WILDCARDS_MAX):
        text = f"cannot add the silence: the limit is {CONTROLS_MAX:,}, of which {WILDCARDS_MAX} may have wildcards"
        raise Refused(text, hint="labels count as wildcards; list the silences with `hw alert silences`")
    unreachable = await context.alerts.replication.publish(AlertControlsChanged((silence,)))
    return StoredSilence(silence_shape(silence, now), unreachable, NO_MATCH if coverage.is_empty else "", coverage)


async def _draft(context: ApiContext, request: NewSilence) -> tuple[Silence, Coverage]:
    """A silence without an ID or period. It may precede its devices, so terms without a match are not an error."""
    if not (request.pattern if request.exact else request.pattern.strip()):
        raise Refused("cannot add the silence: the pattern is empty", hint="name a device, a rule, a unit or a label")
    if len(request.pattern) > PATTERN_CHARS_MAX:
        raise Refused(f"cannot add the silence: its pattern exceeds {PATTERN_CHARS_MAX:,} characters")
    selectors = device_selectors(request.labels)
    plant = await known_plant(context)

    def resolve() -> tuple[Silence, Coverage]:
        pattern, labels = plant.resolve("*" if request.exact else request.pattern.strip(), selectors)
        silence = _selecting(context, request.pattern if request.exact else pattern, labels, is_exact=request.exact)
        return silence, plant.coverage(silence)

    return await asyncio.to_thread(resolve)


def _selecting(context: ApiContext, pattern: str, labels: tuple[str, ...], *, is_exact: bool) -> Silence:
    """See `Silence`. The braces keep the description of labels from equalling the name of a device."""
    rule = split_alarm_id(pattern)[0]
    is_whole_rule = not is_exact and pattern == rule_pattern(rule) and len(rule) <= NOTE_CHARS_MAX
    scope = context.alerts.replication.scope
    silence = Silence("", pattern, 0, 0, exact=is_exact, node=scope, rule=rule if is_whole_rule else "")
    if labels:
        within = glob.escape(pattern) if is_exact else pattern
        description = f"{'' if within == '*' else within}{{{', '.join(labels)}}}"
        silence = replace(silence, pattern=description, exact=True, labels=device_selectors(labels), within=within)
    if len(silence.pattern) > PATTERN_CHARS_MAX:
        raise Refused(f"cannot add the silence: its pattern and labels exceed {PATTERN_CHARS_MAX:,} characters")
    return silence


@endpoint("POST", "/v1/silences/{id}", role="responder", body=SilenceEnd)
async def end_silence(context: ApiContext, http: Http) -> StoredSilence:
    """End or cancel a silence."""
    by, _ = await author_and_note(http, (await body_of(http, SilenceEnd)).by, "")
    silence = _stored(context, http.path_params["id"])
    attach_details(silence.pattern)
    now = context.clock.now().wall
    if context.alerts.replication.scope not in ("", silence.node):
        raise Refused("cannot end a silence of the whole cluster on an edge node", hint="run the command on a server")
    warning = ""
    if silence.ended_at:
        warning = f"{silence.ended_by} already ended this silence {span(max(0.0, now - silence.ended_at))} ago"
    elif now >= silence.until_at:
        warning = f"this silence already expired {span(now - silence.until_at)} ago"
    else:
        silence = replace(silence, ended_at=now, ended_by=by)
    unreachable = await context.alerts.replication.publish(AlertControlsChanged((silence,)))
    return StoredSilence(silence_shape(silence, now), unreachable, warning)
