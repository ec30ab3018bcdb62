"""Reads Apprise's URLs for PagerDuty, Opsgenie and Jira Service Management, which has Opsgenie's API. Pure.

Apprise cannot resolve one of several incidents, so `pagers.py` serves these URLs. The options that would give all
alerts the same identity or action (`dedup`, `alias`, `action`) are ignored.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple
from urllib.parse import unquote

from headworks.errors import Refused
from headworks.notifications.pagers import PagerDestination

_JIRA = "https://api.atlassian.com/jsm/ops/integration/v2/alerts"
ENDPOINTS = {
    "pagerduty": {"us": "https://events.pagerduty.com/v2/enqueue", "eu": "https://events.eu.pagerduty.com/v2/enqueue"},
    "opsgenie": {"us": "https://api.opsgenie.com/v2/alerts", "eu": "https://api.eu.opsgenie.com/v2/alerts"},
    "jira": {"us": _JIRA, "eu": _JIRA},
}
SEVERITIES = ("info", "warning", "critical", "error")
PRIORITIES = ("emergency", "high", "normal", "moderate", "low")  # P1 to P5
RESPONDER_TYPES = {"#": "team", "*": "schedule", "^": "escalation", "@": "user"}
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_NEXT_URL = re.compile(r",\w+://")


class _Url(NamedTuple):
    user: str
    host: str
    path: Sequence[str]
    options: Mapping[str, str]


def parse_pager(url: str) -> PagerDestination | None:
    """None for another service, or a list of URLs. Unlike in a standard URL, `#` and `+` are literal."""
    scheme, _, rest = url.partition("://")
    scheme = scheme.lower()
    if scheme not in ENDPOINTS or _NEXT_URL.search(rest):
        return None
    location, _, query = rest.partition("?")
    authority, *path = location.split("/")
    user, _, host = authority.rpartition("@")
    pairs = [(unquote(name), unquote(value)) for name, _, value in (item.partition("=") for item in query.split("&"))]
    options = {name.lower(): value for name, value in pairs if value}
    parts = _Url(unquote(user), unquote(host), [unquote(segment) for segment in path if segment], options)
    endpoint = ENDPOINTS[scheme].get(options.get("region", "us").lower())
    if endpoint is None:
        raise Refused("the URL has an unknown `region`", hint="allowed: us, eu")
    pager = _pagerduty(endpoint, parts) if scheme == "pagerduty" else _opsgenie(endpoint, parts)
    if not re.fullmatch(r"[\x21-\x7e]+", pager.token):
        raise Refused("the URL has no valid integration key")
    return pager._replace(details={name[1:]: value for name, value in pairs if name.startswith("+")})


def _pagerduty(endpoint: str, url: _Url) -> PagerDestination:
    fields = {name: url.options[name] for name in ("source", "component", "group", "class") if name in url.options}
    positional = [name for name in ("source", "component") if name not in fields]
    fields.update(zip(positional, url.path, strict=False))
    if written := url.options.get("severity", "").lower():
        matches = [name for name in SEVERITIES if name.startswith(written) or written.startswith(name)]
        if not matches:
            raise Refused("the URL has an unknown `severity`", hint=f"allowed: {', '.join(SEVERITIES)}")
        fields["severity"] = matches[0]
    token = url.options.get("integrationkey", url.user)
    return PagerDestination("pagerduty", endpoint, token, fields=fields, link=url.options.get("click", ""))


def _opsgenie(endpoint: str, url: _Url) -> PagerDestination:
    targets = [target.strip() for entry in (*url.path, url.options.get("to", "")) for target in entry.split(",")]
    fields: dict[str, Any] = {
        "responders": [_responder(target) for target in targets if len(target) > 1],
        "tags": url.options.get("tags", "").replace(",", " ").split(),
        "entity": url.options.get("entity"),
        "user": url.user,
        "priority": _priority(url.options.get("priority", "").lower()),
    }
    fields = {name: value for name, value in fields.items() if value}
    return PagerDestination("opsgenie", endpoint, url.options.get("apikey", url.host), fields=fields)


def _priority(written: str) -> str:
    """The default is Apprise's, because escalation policies may depend on it."""
    for number, name in enumerate(PRIORITIES, 1):
        if written.startswith((name[0], str(number), f"p{number}")):
            return f"P{number}"
    return "P3"


def _responder(target: str) -> dict[str, str]:
    kind = RESPONDER_TYPES.get(target[0], "user")
    name = target[1:] if target[0] in RESPONDER_TYPES else target
    if _UUID.fullmatch(name):
        return {"type": kind, "id": name}
    return {"type": kind, "username" if kind == "user" else "name": name}
