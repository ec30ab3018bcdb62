"""Posts an alert to a webhook, in the receiver's payload format.

The URLs of chat services are secrets, so errors name only the host.
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Callable, Mapping
from http.client import HTTPException
from typing import Any, NamedTuple
from urllib.error import HTTPError, URLError
from urllib.parse import urlsplit
from urllib.request import HTTPRedirectHandler, HTTPSHandler, Request, build_opener

import msgspec

from headworks.notifications.delivery import Undelivered
from headworks.notifications.message import Alert, details, short_forms, text_of
from headworks.notifications.trust import client_context, untrusted

RESPONSE_BYTES_MAX = 300
TEMPORARY = {408, 425, 429}
WAIT_S_MAX = 60.0


def _escaped(text: str) -> str:
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")


def _slack_payload(alert: Alert) -> dict[str, Any]:
    parts = [f"*{_escaped(alert.subject)}*"]
    for item in alert.items:
        lines = _escaped(details(item)).replace("```", "` ` `")  # which would end the block
        parts.append(f"*{_escaped(item.title)}*\n```{lines}```")
    parts += [f"… and {alert.more} more units"] if alert.more else []
    return {"text": "\n".join(parts)}


def _teams_payload(alert: Alert) -> dict[str, Any]:
    """An adaptive card with an element for each line: Teams clients differ on line breaks, and a `TextBlock` would
    parse output as Markdown.
    """
    body = [_line(alert.subject, weight="Bolder", size="Medium")]
    for item in alert.items:
        body.append({**_line(item.title, weight="Bolder"), "spacing": "Medium"})
        body += [{**_line(line, fontType="Monospace"), "spacing": "None"} for line in details(item).splitlines()]
    body += [_line(f"… and {alert.more} more units")] if alert.more else []
    card = {"type": "AdaptiveCard", "$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "version": "1.4"}
    content = {"contentType": "application/vnd.microsoft.card.adaptive", "content": {**card, "body": body}}
    return {"type": "message", "attachments": [content]}


def _line(text: str, **style: str) -> dict[str, Any]:
    return {"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text, **style}]}


def _json_payload(alert: Alert) -> dict[str, Any]:
    return {**msgspec.to_builtins(alert), "text": text_of(alert)}


def _discord_payload(alert: Alert) -> dict[str, Any]:
    """Use a code block and disable mentions, so that output can neither format the message nor notify anyone."""
    text = re.sub("`(?=`)", "` ", text_of(alert))
    return {"content": f"```\n{text}```", "allowed_mentions": {"parse": []}}


class Format(NamedTuple):
    """A payload format and the size limit of its request body."""

    render: Callable[[Alert], dict[str, Any] | str]
    bytes_max: int | None = None
    content_type: str = "application/json"

    def encode(self, alert: Alert) -> bytes:
        """Return the most detailed request body that fits the limit."""
        for version in short_forms(alert) if self.bytes_max else [alert]:
            payload = self.render(version)
            body = payload.encode(errors="replace") if isinstance(payload, str) else msgspec.json.encode(payload)
            if self.bytes_max is None or len(body) <= self.bytes_max:
                break
        return body


FORMATS: Mapping[str, Format] = {
    "json": Format(_json_payload),
    "slack": Format(_slack_payload, 27_000),
    "teams": Format(_teams_payload, 27_000),  # Teams accepts 28 KB
    "discord": Format(_discord_payload, 2_000),  # Discord accepts 2,000 characters
    "text": Format(text_of, 4_000, "text/plain; charset=utf-8"),  # ntfy turns more than 4,096 bytes into an attachment
}


class _NoRedirect(HTTPRedirectHandler):
    """A redirected POST would arrive without its body."""

    def redirect_request(self, *_: Any, **__: Any) -> None:
        """Follow no redirect."""


class Webhook:
    """One message to one URL. Without an alert, it is the GET request of a heartbeat."""

    def __init__(self, url: str, headers: Mapping[str, str], form: str, alert: Alert | None, *, ca: str = "") -> None:
        self._host, body = urlsplit(url).netloc, None if alert is None else FORMATS[form].encode(alert)
        content = {} if alert is None else {"Content-Type": FORMATS[form].content_type}
        self._request = Request(url, body, {**content, "User-Agent": "headworks", **headers})
        self._opener = build_opener(_NoRedirect, *([HTTPSHandler(context=client_context(ca))] if ca else []))

    def send(self, timeout_s: float) -> None:
        """Make one attempt."""
        try:
            with self._opener.open(self._request, timeout=timeout_s):
                return
        except HTTPError as error:
            with error:
                raise self._refused(error) from None
        except (OSError, HTTPException) as error:
            reason = error.reason if isinstance(error, URLError) else error
            if isinstance(reason, ssl.SSLCertVerificationError):
                raise untrusted(self._host, reason) from None
            cause = getattr(reason, "strerror", None) or str(reason) or type(reason).__name__
            raise Undelivered(f"cannot reach {self._host}: {cause}", again=True) from None

    def _refused(self, error: HTTPError) -> Undelivered:
        if 300 <= error.code < 400:
            return Undelivered(
                f"{self._host} returned HTTP {error.code}: the URL has moved",
                hint="use the new URL; redirects are not followed",
            )
        try:
            excerpt = " ".join(error.read(RESPONSE_BYTES_MAX).decode("utf-8", "replace").split())
        except (OSError, HTTPException):
            excerpt = ""
        after = error.headers.get("Retry-After", "")
        return Undelivered(
            f"{self._host} returned HTTP {error.code} {excerpt or error.reason}".rstrip(),
            again=error.code >= 500 or error.code in TEMPORARY,
            wait_s=min(WAIT_S_MAX, float(after)) if after.isdecimal() else 0.0,
        )
