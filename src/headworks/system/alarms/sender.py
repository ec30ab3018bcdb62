"""Turns notices into a message and makes one attempt to deliver it. Everything here blocks.

Imported on first use, because most platforms never need the SMTP and HTTP clients.
"""

import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from msgspec import UNSET, json
from msgspec.structs import replace

from headworks.config.outbound import read_outbound
from headworks.config.secrets import expand_url
from headworks.core.alarms.alerts import event_data
from headworks.core.alarms.notifications import BATCH_MAX
from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.home import saved_zone
from headworks.model.alarms.alerts import SEVERITIES
from headworks.model.alarms.notifications import Notice
from headworks.model.alarms.rules import others_id, split_alarm_id
from headworks.model.cluster.fleet import OMITTED_CONDITIONS
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC
from headworks.model.signals.devices import split_device_id
from headworks.names import on_node, short, split_node
from headworks.notifications import apprise_service
from headworks.notifications.delivery import ATTEMPT_TIMEOUT_S, Undelivered
from headworks.notifications.destinations import (
    APPRISE,
    AppriseDestination,
    Destination,
    WebDestination,
    admit_destination,
    parse_destination,
)
from headworks.notifications.mail import Mail
from headworks.notifications.message import Alert, Item, alert_of, brief_form, digest_item, urgency
from headworks.notifications.pagers import PagerDestination, incident_key, pager_request
from headworks.notifications.webhook import FORMATS, Webhook
from headworks.system.runs.causes import last_output


class Sender(NamedTuple):
    """The sending node. `origin` is part of the identity of its incidents, and is the same throughout a cluster."""

    home: Path
    platform: str
    redactor: Redactor
    console: str
    node: str
    origin: str

    def deliver(self, url: str, batch: list[Notice], reached: set[str], *, is_brief: bool = False) -> None:
        """Send the start of a batch, or raise Undelivered. The notices that have to wait are removed from `batch`."""
        destination = resolve(self.home, url)
        if isinstance(destination, PagerDestination):
            self._page_each(destination, batch)
            return
        batch.sort(key=lambda notice: urgency({"kind": notice.kind, "data": event_data(notice.alert)}))
        message = self._compose(batch)
        if (count := _items_that_fit(destination, message)) < len(message.items):
            del batch[count:]
            message = self._compose(batch)
        send(self.home, url, brief_form(message) if is_brief else message, reached)

    def _compose(self, notices: Sequence[Notice]) -> Alert:
        return compose(self.home, self.platform, notices, self.redactor, console=self.console, node=self.node)

    def _page_each(self, pager: PagerDestination, batch: list[Notice]) -> None:
        """Only a failure of the first event is raised. A later one is the first of the next attempt."""
        deadline = time.monotonic() + ATTEMPT_TIMEOUT_S
        further = batch[1:BATCH_MAX]
        del batch[1:]
        self._page(pager, batch[0])
        with suppress(Undelivered):
            for notice in further:
                if time.monotonic() > deadline:
                    break
                self._page(pager, notice)
                batch.append(notice)

    def _page(self, pager: PagerDestination, notice: Notice) -> None:
        """A member of a flood gets its own incident, because an addition to an open one pages nobody."""
        if notice.is_recurrence:  # and so does a further violation
            self._page(pager, replace(notice, kind="AlertSolved"))
        alert = replace(notice.alert, problem=replace(notice.alert.problem, group=""))
        message = self._compose([replace(notice, alert=alert)])
        key = incident_key(self.origin, _cluster_wide_id(notice, self.node))
        source = f"{message.platform}@{message.host}"
        url, headers, body = pager_request(pager, message.items[0], key, source, message.zone)
        _call_webhook(self.home, WebDestination(url, headers, "json", pager.ca), json.encode(body))


def takes_digests(home: Path, url: str) -> bool:
    """Whether a destination is known not to be a pager."""
    try:
        return not isinstance(resolve(home, url), PagerDestination)
    except Undelivered:
        return False


def compose(
    home: Path, platform: str, notices: Sequence[Notice], redactor: Redactor, *, console: str, node: str
) -> Alert:
    """Build the same message as `hw alert` does for the corresponding events, with links to a `console` URL."""
    if notices[0].alert.problem.group:
        digest = replace(_digest(notices, redactor), link=f"{console}/#/overview" if console else UNSET)
        return alert_of([], platform, socket.gethostname(), otherwise=[digest], zone=saved_zone(home))
    records = []
    for notice in notices:
        at = notice.alert.raised_at if notice.kind == "AlertRaised" else notice.at
        event = {"kind": notice.kind, "about": notice.id, "text": notice.text, "at": at}
        run = notice.alert.problem.run if notice.kind != "AlertSolved" else ""
        value = redactor.cleaned({**event, "data": event_data(notice.alert)})
        output = last_output(home, notice.id, run, redactor) if run else []
        id = _cluster_wide_id(notice, node)
        link = console and f"{console}/#/{_console_page(notice, redactor.identifier(id))}"
        labels = redactor.cleaned(notice.alert.problem.labels)
        records.append({"topic": EVENTS_TOPIC, "value": value, "output": output, "link": link, "labels": labels})
    return alert_of(records, platform, socket.gethostname(), home=str(home), zone=saved_zone(home))


def _cluster_wide_id(notice: Notice, node: str) -> str:
    return notice.id if notice.alert.problem.shared else on_node(notice.id, node)


def _console_page(notice: Notice, id: str) -> str:
    is_group = split_node(id)[0] in (OMITTED_CONDITIONS, others_id(split_alarm_id(id)[0]))
    return "overview" if is_group or notice.kind == "AlertSolved" else f"alerts/{quote(id, safe='')}"


def _digest(notices: Sequence[Notice], redactor: Redactor) -> Item:
    problems = [notice.alert.problem for notice in notices if notice.kind != "AlertSolved"]
    group = problems[0].group
    rule, node = split_alarm_id(group)[0], split_node(group)[1]
    stage = split_device_id(group)[0]
    keys = (split_alarm_id(item.about)[1] or split_device_id(item.about)[1] or short(item.about) for item in problems)
    place = f" (on {node})" if node else ""
    source = f"rule {rule}{place}" if rule else f"devices of {short(stage)}{place}" if stage else f"node {node}"
    item = digest_item(group, source, redactor.cleaned(list(keys)), notices[-1].at)
    severities = {problem.severity for problem in problems}
    return replace(item, severity=next(filter(severities.__contains__, SEVERITIES), "warning"))


def _items_that_fit(destination: Destination, message: Alert) -> int:
    """How many items of a message the destination's format can show, but at least one."""
    if isinstance(destination, WebDestination):
        message = FORMATS[destination.format].fit(message)[0]
    return max(1, len(message.items))


def send(home: Path, url: str, message: Alert, reached: set[str]) -> None:
    """Raise Undelivered unless the destination accepts the message.

    `reached` collects the mail recipients that have accepted it, so that the next attempt skips them.
    """
    destination = resolve(home, url)
    if isinstance(destination, WebDestination):
        _call_webhook(home, destination, message)
        return
    if isinstance(destination, AppriseDestination):
        apprise_service.send(destination.url, brief_form(message), read_outbound(home), 2 * ATTEMPT_TIMEOUT_S)
        return
    if isinstance(destination, PagerDestination):
        raise Undelivered("the URL has changed during the attempt", again=True)
    mail = Mail(destination.server, destination.sender, destination.recipients, message, outbound=read_outbound(home))
    mail.leave_out(reached)
    try:
        if mail.pending:
            mail.send(ATTEMPT_TIMEOUT_S)
    finally:
        reached |= mail.accepted_by


def ping(home: Path, url: str) -> None:
    """Send a heartbeat, or raise Undelivered."""
    destination = resolve(home, url)
    if not isinstance(destination, WebDestination):
        raise Undelivered("the URL must begin with http:// or https://")
    _call_webhook(home, destination, None)


def _call_webhook(home: Path, destination: WebDestination, message: Alert | bytes | None) -> None:
    url, headers, form = destination.url, destination.headers, destination.format
    Webhook(url, headers, form, message, ca=destination.ca, outbound=read_outbound(home)).send(ATTEMPT_TIMEOUT_S)


def resolve(home: Path, url: str) -> Destination:
    """Parse a configured URL. Its secrets are read for each attempt, so a rotation needs no restart."""
    prefix = APPRISE if url.startswith(APPRISE) else ""
    try:
        expanded = prefix + expand_url(str(home), url.removeprefix(prefix))
        is_in_secret = url.startswith("${")  # other URLs were admitted with the configuration
        return parse_destination(admit_destination(expanded) if is_in_secret else expanded)
    except Refused as error:
        raise Undelivered(error.message, hint=error.hint) from None
