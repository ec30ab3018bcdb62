"""Posts an alert to a webhook, in the receiver's payload format.

The URLs of chat services are secrets, so errors name only the host.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import closing
from http.client import responses
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import msgspec

from headworks.errors import Unavailable
from headworks.foundation.http_session import HttpSession, Response, Untrusted, split_url
from headworks.foundation.outbound import DIRECT, Outbound
from headworks.notifications.chat_text import inert
from headworks.notifications.delivery import Undelivered
from headworks.notifications.message import Alert, Item, details, short_forms, text_of
from headworks.notifications.trust import TRUST_HINT, client_context

RESPONSE_BYTES_MAX = 300
TEMPORARY = {408, 425, 429}
REFUSALS = {400, 403, 406, 413, 415, 422, 451}  # may depend on the content, as with a size limit or a filter
WAIT_S_MAX = 60.0
_UNKNOWN_CHECK = re.compile(rb'\s*(OK \(not found\)|\{\s*"ok"\s*:\s*false)')  # of Healthchecks and Uptime Kuma


def _escaped(text: str) -> str:
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")


def _title(text: str) -> str:
    return _escaped(inert(text))


def _code_block(item: Item, zone: str) -> str:
    """Slack links addresses even here. Commands and the output of a run stay intact, so that they can be copied."""
    if not item.run:
        item = msgspec.structs.replace(item, output=[inert(line) for line in item.output])
    item = msgspec.structs.replace(
        item, labels={inert(name): inert(text) for name, text in (item.labels or {}).items()}
    )
    return "```" + _escaped(details(item, zone)).replace("```", "` ` `") + "```"


def _slack_payload(alert: Alert) -> dict[str, Any]:
    parts = [f"*{_title(alert.subject)}*"]
    for item in alert.items:
        parts.append(f"*{_title(item.title)}*\n{_code_block(item, alert.zone)}")
        parts += [f"<{_escaped(item.link)}|Open in the console>"] if item.link else []
    parts += [f"… and {alert.more} more"] if alert.more else []
    return {"text": "\n".join(parts)}


def _teams_payload(alert: Alert) -> dict[str, Any]:
    """An adaptive card with an element for each line: Teams clients differ on line breaks, and a `TextBlock` would
    parse output as Markdown.
    """
    body = [_line(alert.subject, weight="Bolder", size="Medium")]
    for item in alert.items:
        body.append({**_line(item.title, weight="Bolder"), "spacing": "Medium"})
        lines = details(item, alert.zone).splitlines()
        body += [{**_line(line, fontType="Monospace"), "spacing": "None"} for line in lines]
        if item.link:
            action = {"type": "Action.OpenUrl", "title": "Open in the console", "url": item.link}
            body.append({"type": "ActionSet", "actions": [action]})
    body += [_line(f"… and {alert.more} more")] if alert.more else []
    card = {"type": "AdaptiveCard", "$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "version": "1.4"}
    content = {"contentType": "application/vnd.microsoft.card.adaptive", "content": {**card, "body": body}}
    return {"type": "message", "attachments": [content]}


def _line(text: str, **style: str) -> dict[str, Any]:
    return {"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text, **style}]}


def _json_payload(alert: Alert) -> dict[str, Any]:
    return {**msgspec.to_builtins(alert), "text": text_of(alert)}


def _discord_payload(alert: Alert) -> dict[str, Any]:
    """Use a code block and disable mentions, so that output can neither format the message nor notify anyone."""
    text = re.sub("`(?=`)", "` ", text_of(alert, with_links=False))
    links = "".join(f"\n<{item.link}>" for item in alert.items if item.link)
    return {"content": f"```\n{text}```{links}", "allowed_mentions": {"parse": []}}


class Format(NamedTuple):
    """A payload format and the size limit of its request body."""

    render: Callable[[Alert], dict[str, Any] | str]
    bytes_max: int | None = None
    content_type: str = "application/json"

    def encode(self, alert: Alert) -> bytes:
        """Return the most detailed request body that fits the limit."""
        return self.fit(alert)[1]

    def fit(self, alert: Alert) -> tuple[Alert, bytes]:
        """Return the most detailed version that fits the limit, and its request body."""
        for version in short_forms(alert) if self.bytes_max else [alert]:
            payload = self.render(version)
            body = payload.encode(errors="replace") if isinstance(payload, str) else msgspec.json.encode(payload)
            if self.bytes_max is None or len(body) <= self.bytes_max:
                break
        return version, body


FORMATS: Mapping[str, Format] = {
    "json": Format(_json_payload),
    "slack": Format(_slack_payload, 27_000),
    "teams": Format(_teams_payload, 27_000),  # Teams accepts 28 KB
    "discord": Format(_discord_payload, 2_000),  # Discord accepts 2,000 characters
    "text": Format(text_of, 4_000, "text/plain; charset=utf-8"),  # ntfy turns more than 4,096 bytes into an attachment
}


class Webhook:
    """One message, or its encoded body, to one URL. Without either, it is the GET request of a heartbeat."""

    def __init__(
        self,
        url: str,
        headers: Mapping[str, str],
        form: str,
        alert: Alert | bytes | None,
        *,
        ca: str = "",
        outbound: Outbound = DIRECT,
    ) -> None:
        self._url, self._ca, self._outbound = url, ca, outbound
        self._host = urlsplit(url).netloc
        self._body = FORMATS[form].encode(alert) if isinstance(alert, Alert) else alert
        content = {} if alert is None else {"Content-Type": FORMATS[form].content_type}
        all_headers = {**content, "User-Agent": "headworks", **headers}
        self._headers = {name.title(): value for name, value in all_headers.items()}

    def send(self, timeout_s: float) -> None:
        """Make one attempt. Redirects are not followed, because a redirected POST would arrive without its body."""
        server, resource = split_url(self._url)
        session = HttpSession(
            server,
            timeout_s,
            lambda: self._outbound,
            tls=lambda: client_context(self._ca, self._outbound),
            trust_hint=TRUST_HINT,
        )
        method = "GET" if self._body is None else "POST"
        try:
            with closing(session):
                response = session.request(method, resource, self._headers, self._body, RESPONSE_BYTES_MAX)
        except Unavailable as error:
            message = error.message.replace(server, self._host)
            raise Undelivered(message, hint=error.hint, again=not isinstance(error, Untrusted)) from None
        if response.status >= 300:
            raise self._refused(response)
        if self._body is None and _UNKNOWN_CHECK.match(response.body):
            hint = "copy the URL of an existing check to `alerts.heartbeat`"
            raise Undelivered(f"{self._host} does not recognise this check", hint=hint)

    def _refused(self, response: Response) -> Undelivered:
        status = response.status
        if status < 400:
            return Undelivered(
                f"{self._host} returned HTTP {status}: the URL has moved",
                hint="use the new URL; redirects are not followed",
            )
        excerpt = " ".join(response.body[:RESPONSE_BYTES_MAX].decode("utf-8", "replace").split())
        after = response.headers.get("Retry-After", "")
        return Undelivered(
            f"{self._host} returned HTTP {status} {excerpt or responses.get(status, '')}".rstrip(),
            again=status >= 500 or status in TEMPORARY,
            is_refusal=status in REFUSALS,
            wait_s=min(WAIT_S_MAX, float(after)) if after.isdecimal() else 0.0,
        )
