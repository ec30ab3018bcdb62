"""Endpoints for silences (`model/alarms/controls.py`)."""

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
    PATTERN_CHARS_MAX,
    SILENCE_S_MAX,
    WILDCARDS_MAX,
    AlertControlsChanged,
    Pattern,
    Silence,
    SilenceIndex,
    Time,
)
from headworks.model.alarms.rules import RULE, rule_unit
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.label_selectors import device_selectors
from headworks.system.alarms.shapes import SilenceShape, silence_shape
from headworks.system.api.alarms.alerts import author_and_note, original_id
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of

ADVANCE_S_MAX = 366 * 86400.0


class NewSilence(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/silences. `pattern` matches the ID, device or unit of an alert; literally if `exact`.

    With `labels`, only the alerts of devices that match all these selectors are silenced.
    """

    pattern: Pattern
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
    schema: str = "hw.silence/1"


@endpoint("GET", "/v1/silences", role="viewer")
async def silences(context: ApiContext, http: Http) -> Silences:
    """List active and planned silences."""
    now = context.clock.now().wall
    stored = sorted(context.controller.state.alert_controls.silences.values(), key=lambda item: item.from_at)
    return Silences([silence_shape(item, now) for item in stored if item.state_at(now) != "expired"])


@endpoint("POST", "/v1/silences", role="responder", body=NewSilence)
async def add_silence(context: ApiContext, http: Http) -> StoredSilence:
    """Suppress the notifications of matching alerts for a limited time."""
    body, now = await body_of(http, NewSilence), context.clock.now().wall
    by, note = await author_and_note(http, body.by, body.note)
    pattern = await original_id(context, body.pattern) if body.exact else body.pattern
    if MARK in unquote(pattern):
        raise Refused("cannot add the silence: its key is redacted", hint="use a pattern with `*` instead")
    from_at = now if body.from_at is None else body.from_at
    if not 1 <= body.duration_s <= SILENCE_S_MAX:
        raise Refused(f"cannot add the silence: it must last between 1 s and {span(SILENCE_S_MAX)}")
    if not now - body.duration_s < from_at <= now + ADVANCE_S_MAX:
        raise Refused("cannot add the silence: it must end in the future, and begin within a year")
    until_at = from_at + body.duration_s
    silence = Silence(
        secrets.token_hex(6), pattern, from_at, until_at, by, note, body.exact, context.alerts.replication.scope
    )
    if body.labels:
        silence = _with_labels(silence, device_selectors(body.labels))
    stored = [item for item in context.controller.state.alert_controls.silences.values() if item.until_at > now]
    wildcards = sum(item.has_wildcards and not item.ended_at for item in stored)
    if len(stored) >= CONTROLS_MAX or (silence.has_wildcards and wildcards >= WILDCARDS_MAX):
        text = f"cannot add the silence: the limit is {CONTROLS_MAX:,}, of which {WILDCARDS_MAX} may have wildcards"
        raise Refused(text, hint="labels count as wildcards; list the silences with `hw alert silences`")
    unreachable = await context.alerts.replication.publish(AlertControlsChanged((silence,)))
    return StoredSilence(silence_shape(silence, now), unreachable, _pattern_warning(context, silence))


def _with_labels(silence: Silence, labels: tuple[str, ...]) -> Silence:
    """See `Silence`. The braces keep the description from equalling the name of a device."""
    within = glob.escape(silence.pattern) if silence.exact else silence.pattern
    description = f"{'' if within == '*' else within}{{{', '.join(labels)}}}"
    if len(description) > PATTERN_CHARS_MAX:
        raise Refused(f"cannot add the silence: its pattern and labels exceed {PATTERN_CHARS_MAX:,} characters")
    return replace(silence, pattern=description, exact=True, labels=labels, within=within)


def _pattern_warning(context: ApiContext, silence: Silence) -> str:
    """A silence may precede its alerts, so a pattern without matches is not an error."""
    state, index = context.controller.state, SilenceIndex([silence], context.alerts.replication.node)
    if any(index.find(id, alert.problem) for id, alert in state.alerts.items()):
        return ""
    rule = silence.pattern.removeprefix(f"{RULE}:")
    hint = f"; to silence the devices of the rule, use '{RULE}:{rule}:*'" if rule_unit(rule) in state.instances else ""
    return f"the pattern currently matches no open alert{hint}"


@endpoint("POST", "/v1/silences/{id}", role="responder", body=SilenceEnd)
async def end_silence(context: ApiContext, http: Http) -> StoredSilence:
    """End or cancel a silence."""
    by, _ = await author_and_note(http, (await body_of(http, SilenceEnd)).by, "")
    id, now = http.path_params["id"], context.clock.now().wall
    if (silence := context.controller.state.alert_controls.silences.get(id)) is None:
        raise NotFound(
            f"cannot find the silence {id[:80]!r}", hint="list IDs with `hw alert silences`", code="no_silence"
        )
    if context.alerts.replication.scope not in ("", silence.node):
        raise Refused("cannot end a silence of the whole cluster on an edge node", hint="run the command on a server")
    if silence.state_at(now) != "expired":
        silence = replace(silence, ended_at=now, ended_by=by)
    return StoredSilence(
        silence_shape(silence, now), await context.alerts.replication.publish(AlertControlsChanged((silence,)))
    )
