"""Turns notices into a message and makes one attempt to deliver it. Everything here blocks.

Imported on first use, because most platforms never need the SMTP and HTTP clients.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from pathlib import Path

from headworks.config.outbound import read_outbound
from headworks.config.secrets import expand_url
from headworks.core.alerts import event_data
from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.model.notifications import Notice
from headworks.model.trigger_input import EVENTS_TOPIC
from headworks.notifications.delivery import ATTEMPT_TIMEOUT_S, Undelivered
from headworks.notifications.destinations import MailDestination, WebDestination, parse_destination
from headworks.notifications.mail import Mail
from headworks.notifications.message import Alert, alert_of
from headworks.notifications.webhook import Webhook
from headworks.system.runs.causes import last_output


def compose(home: Path, platform: str, notices: Sequence[Notice], redactor: Redactor) -> Alert:
    """Build the same message as `hw alert` does for the corresponding events."""
    records = []
    for notice in notices:
        at = notice.alert.raised_at if notice.kind == "AlertRaised" else notice.at
        event = {"kind": notice.kind, "about": notice.id, "text": notice.text, "at": at}
        run = notice.alert.problem.run if notice.kind != "AlertSolved" else ""
        value = redactor.cleaned({**event, "data": event_data(notice.alert)})
        output = last_output(home, notice.id, run, redactor) if run else []
        records.append({"topic": EVENTS_TOPIC, "value": value, "output": output})
    return alert_of(records, platform, socket.gethostname(), home=str(home))


def send(home: Path, url: str, message: Alert, reached: set[str]) -> None:
    """Raise Undelivered unless the destination accepts the message.

    `reached` collects the mail recipients that have accepted it, so that the next attempt skips them.
    """
    destination = _resolve(home, url)
    if isinstance(destination, WebDestination):
        _call_webhook(home, destination, message)
        return
    mail = Mail(destination.server, destination.sender, destination.recipients, message, outbound=read_outbound(home))
    mail.leave_out(reached)
    try:
        if mail.pending:
            mail.send(ATTEMPT_TIMEOUT_S)
    finally:
        reached |= mail.accepted_by


def ping(home: Path, url: str) -> None:
    """Send a heartbeat, or raise Undelivered."""
    destination = _resolve(home, url)
    if not isinstance(destination, WebDestination):
        raise Undelivered("the URL must begin with http:// or https://")
    _call_webhook(home, destination, None)


def _call_webhook(home: Path, destination: WebDestination, message: Alert | None) -> None:
    url, headers, form = destination.url, destination.headers, destination.format
    Webhook(url, headers, form, message, ca=destination.ca, outbound=read_outbound(home)).send(ATTEMPT_TIMEOUT_S)


def _resolve(home: Path, url: str) -> MailDestination | WebDestination:
    """Secrets are read for each attempt, so a rotation needs no restart."""
    try:
        return parse_destination(expand_url(str(home), url))
    except Refused as error:
        raise Undelivered(error.message, hint=error.hint) from None
