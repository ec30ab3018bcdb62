"""Endpoints for listing and acknowledging open alerts.

`core/alerts.py` decides when a problem becomes an alert.
"""

from __future__ import annotations

import msgspec

from headworks import names
from headworks.errors import Error, NotFound, Refused
from headworks.model.alerts import Alert, AlertAcknowledged
from headworks.model.state import State
from headworks.names import short, unit_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.history.logs import run_output
from headworks.system.api.request_body import body_of, caller_of
from headworks.system.api.supervision.requests import committed, sanitize_text

NOTE_CHARS_MAX = 500
EXPLAINED_MAX = 10  # alerts that include their last output


class AlertShape(msgspec.Struct, frozen=True):
    """An alert. `about` is a unit, or a machine component as in `hw health`. `taken_by` is who acknowledged it.

    `output` is the last lines of the run that caused it, and is set only for the newest ten in the list of alerts.
    """

    about: str
    text: str
    since_at: float
    raised_at: float
    failed: bool
    waiting: int
    taken_by: str = ""
    taken_at: float | None = None
    note: str = ""
    output: list[str] | msgspec.UnsetType = msgspec.UNSET


class Alerts(msgspec.Struct, frozen=True):
    """Response of GET /v1/alerts, oldest first."""

    alerts: list[AlertShape]
    schema: str = "hw.alerts/1"


class Acknowledgement(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/alerts/{about}. `release` withdraws the acknowledgement.

    `by` is the user on whose behalf a program such as the console sends the request.
    """

    note: str = ""
    release: bool = False
    by: str = ""


@endpoint("GET", "/v1/alerts")
async def alerts(context: ApiContext, http: Http) -> Alerts:
    """List open alerts."""
    open_alerts = sorted(context.controller.state.alerts.values(), key=lambda alert: alert.since_at)
    shapes = [shape(alert) for alert in open_alerts]
    for number, alert in list(enumerate(open_alerts))[-EXPLAINED_MAX:]:
        if alert.problem.run:
            output = await run_output(http, context.home, alert.problem.run)
            shapes[number] = msgspec.structs.replace(shapes[number], output=output)
    return Alerts(shapes)


@endpoint("POST", "/v1/alerts/{about:path}", body=Acknowledgement)
async def acknowledge(context: ApiContext, http: Http) -> AlertShape:
    """Acknowledge an alert, which stops its reminders."""
    body = await body_of(http, Acknowledgement)
    if len(body.note) > NOTE_CHARS_MAX:
        raise Refused(
            f"cannot save a note of {len(body.note)} characters", hint=f"use at most {NOTE_CHARS_MAX} characters"
        )
    subject = _resolve_subject(context.controller.state, http.path_params["about"])
    by, note = sanitize_text(body.by) or await caller_of(http), sanitize_text(body.note, NOTE_CHARS_MAX)

    def is_done(state: State) -> bool:
        alert = state.alerts.get(subject)  # it may have been resolved meanwhile
        return alert is None or (alert.taken_by, alert.note) == (("", "") if body.release else (by, note))

    state = await committed(context, AlertAcknowledged(subject, by, note, body.release), is_done)
    if subject not in state.alerts:
        raise _not_found(subject)
    return shape(state.alerts[subject])


def alert_for(state: State, name: str) -> AlertShape | None:
    """Return the alert for an instance's unit, if there is one."""
    alert = state.alerts.get(unit_of(name))
    return shape(alert) if alert is not None else None


def shape(alert: Alert) -> AlertShape:
    """Convert an alert to its API representation."""
    problem = alert.problem
    return AlertShape(
        problem.about,
        problem.text,
        round(alert.since_at, 3),
        round(alert.raised_at, 3),
        problem.failed,
        problem.waiting,
        alert.taken_by,
        round(alert.taken_at, 3) or None,
        alert.note,
    )


def _resolve_subject(state: State, name: str) -> str:
    """Resolve a name such as `web`, `web.2` or `storage:/var` to the subject of an alert."""
    if name in state.alerts:
        return name
    try:
        unit = unit_of(names.resolve(name, state.instances)[0])
    except Error:
        raise _not_found(name) from None
    if unit in state.alerts:
        return unit
    related = [subject for subject in state.alerts if unit in map(unit_of, subject.split(":"))]
    if len(related) > 1:
        raise Refused(f"cannot choose among the alerts for {short(unit)}", hint=f"name one of: {', '.join(related)}")
    if not related:
        raise _not_found(unit)
    return related[0]


def _not_found(subject: str) -> NotFound:
    return NotFound(
        f"cannot find an alert for {short(subject)[:200]}", hint="list alerts with `hw alert ls`", code="no_alert"
    )
