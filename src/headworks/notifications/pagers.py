"""The requests that open and resolve incidents in PagerDuty (Events API v2) and Opsgenie (Alert API v2). Pure.

Both services deduplicate by a key that the sender chooses, so a repeated request pages nobody twice.
"""

import hashlib
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from headworks.notifications.message import Item, place_and_time

SUMMARY_BYTES_MAX = 1024  # PagerDuty
MESSAGE_BYTES_MAX, DESCRIPTION_BYTES_MAX, SOURCE_BYTES_MAX = 130, 15_000, 100  # Opsgenie
PRIORITIES = {"critical": "P1", "warning": "P3", "info": "P5"}


class PagerDestination(NamedTuple):
    """An endpoint and its integration key. `fields` override those of each new incident."""

    service: str
    url: str
    token: str
    ca: str = ""
    fields: Mapping[str, Any] = {}
    details: Mapping[str, str] = {}
    link: str = ""


class PagerRequest(NamedTuple):
    """A POST request with a JSON body."""

    url: str
    headers: dict[str, str]
    body: dict[str, Any]


def incident_key(origin: str, alert_id: str) -> str:
    """A digest, because an alert's ID may exceed the services' limits or contain a secret."""
    return "headworks-" + hashlib.blake2b(f"{origin}\0{alert_id}".encode(), digest_size=16).hexdigest()


def pager_request(pager: PagerDestination, item: Item, key: str, source: str, zone: str = "") -> PagerRequest:
    """The request for one change of one alert. `source` names the platform and its host."""
    return PAGERS[pager.service](pager, item, key, source, "; ".join(place_and_time(item, zone)))


def _pagerduty(pager: PagerDestination, item: Item, key: str, source: str, facts: str) -> PagerRequest:
    event: dict[str, Any] = {"routing_key": pager.token, "dedup_key": key}
    if item.kind == "AlertSolved":
        return PagerRequest(pager.url, {}, {**event, "event_action": "resolve"})
    payload = {
        "summary": _truncated(item.title or item.unit, SUMMARY_BYTES_MAX),
        "source": source,
        "severity": item.severity or "warning",
        "custom_details": {"description": facts} | _properties(pager, item),
        **pager.fields,
    }
    links = [{"href": link} for link in (item.link, pager.link) if link]
    event |= {"event_action": "trigger", "client": "Headworks", "payload": payload, "links": links}
    return PagerRequest(pager.url, {}, event)


def _opsgenie(pager: PagerDestination, item: Item, key: str, source: str, facts: str) -> PagerRequest:
    headers = {"Authorization": f"GenieKey {pager.token}"}
    source = _truncated(source, SOURCE_BYTES_MAX)
    if item.kind == "AlertSolved":
        parts = urlsplit(pager.url)
        query = "&".join(filter(None, (parts.query, "identifierType=alias")))
        url = parts._replace(path=f"{parts.path.rstrip('/')}/{key}/close", query=query).geturl()
        return PagerRequest(url, headers, {"source": source, "note": item.title})
    description = "\n".join(line for line in (item.title, facts, item.link, item.fix) if line)
    alert = {
        "alias": key,
        "message": _truncated(item.title or item.unit, MESSAGE_BYTES_MAX),
        "description": _truncated(description.replace("<", "&lt;"), DESCRIPTION_BYTES_MAX),  # rendered as HTML
        "source": source,
        "priority": PRIORITIES[item.severity or "warning"],
        "details": _properties(pager, item),
        **pager.fields,
    }
    return PagerRequest(pager.url, headers, alert)


def _properties(pager: PagerDestination, item: Item) -> dict[str, str]:
    return {**(item.labels or {}), "alert": item.unit, **pager.details}


def _truncated(text: str, bytes_max: int) -> str:
    """The limits are in characters. A limit in bytes holds however a service counts them."""
    encoded = text.encode()
    return text if len(encoded) <= bytes_max else encoded[: bytes_max - 3].decode(errors="ignore") + "…"


PAGERS = {"pagerduty": _pagerduty, "opsgenie": _opsgenie}
