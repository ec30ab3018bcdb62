"""Builds `alerts:`, and validates its URLs as far as possible without reading secrets."""

import re
from fnmatch import fnmatchcase
from typing import Literal

from headworks.config.building.credentials import LITERAL_PASSWORD, admitted
from headworks.config.building.declared import Declared, KeyPath
from headworks.config.inline_secrets import has_literal_password
from headworks.config.schema.alerts import Alerts
from headworks.errors import Refused
from headworks.model.specs import AlertRoute, AlertSettings
from headworks.notifications.destinations import APPRISE, WebDestination, admit_destination, parse_destination
from headworks.notifications.pagers import PagerDestination

HEARTBEAT_S_MIN = 1.0
DESTINATIONS_MAX = 20
ROUTES_MAX = 100
_REFERENCE = re.compile(r"\$\{[^}]*\}")
_LITERAL_CREDENTIAL = re.compile(r"^[^/]*//[^/?#:]*:(?![^/?#]*\$\{)[^/?#]+@|#(?:.*&)?token=(?![^&]*\$\{)")


def build_alerts(declared: Declared, settings: Alerts) -> AlertSettings:
    """The URLs keep their `${secret:…}` and `${file:…}`."""
    to = tuple(destination_url(declared, text, ("alerts", "to", number)) for number, text in enumerate(settings.to))
    if len(set(to)) < len(to):
        declared.refuse(("alerts", "to"), "duplicate destination", "list each URL once")
    routes = tuple(_route(declared, settings, number, to) for number in range(len(settings.routes)))
    if len(routes) > ROUTES_MAX:
        declared.refuse(("alerts", "routes"), f"too many routes (the limit is {ROUTES_MAX})")
    to += tuple(dict.fromkeys(url for route in routes for url in route.to))
    if len(to) > DESTINATIONS_MAX:
        declared.refuse(("alerts", "to"), f"too many destinations (the limit is {DESTINATIONS_MAX})")
    if settings.heartbeat_every < HEARTBEAT_S_MIN:
        declared.refuse(("alerts", "heartbeat_every"), "the heartbeat interval must be at least 1s")
    heartbeat = settings.heartbeat and destination_url(declared, settings.heartbeat, ("alerts", "heartbeat"), "web")
    return settings.to_spec(AlertSettings, to=to, heartbeat=heartbeat or "", routes=routes)


def _route(declared: Declared, settings: Alerts, number: int, unfiltered: tuple[str, ...]) -> AlertRoute:
    route, path = settings.routes[number], ("alerts", "routes", number)
    to = tuple(destination_url(declared, text, (*path, "to", index)) for index, text in enumerate(route.to))
    if not to:
        declared.refuse((*path, "to"), "a route needs a destination")
    if set(to) & set(unfiltered):
        declared.refuse((*path, "to"), "this destination already receives every alert", "remove it from `alerts.to`")
    for pattern in route.rules:
        may_be_elsewhere = "/" in pattern or "*" in pattern
        if not may_be_elsewhere and not any(fnmatchcase(name, pattern) for name in settings.rules):
            hint = f"write `APP/{pattern}` for the rule of an app, or `main/{pattern}` for that of another node"
            declared.refuse((*path, "rules"), f"unknown rule `{pattern}`", hint)
    return AlertRoute(to, tuple(route.severity), tuple(route.rules), route.escalate_after, tuple(route.labels))


def destination_url(declared: Declared, written: str, path: KeyPath, only: Literal["web", "report", ""] = "") -> str:
    """Validate the URL of a destination, which `only` restricts to the kinds that suit a use."""
    url = declared.text(written, *path, secrets=True).strip()
    if _REFERENCE.match(url):  # the secret holds the URL
        return url
    if url.startswith(APPRISE) and not _REFERENCE.search(url):
        hint = "run `hw secret set NAME`, and write apprise:${secret:NAME}"
        declared.refuse(path, "an Apprise URL must use a secret, because it usually contains a token", hint)
        return url
    if _LITERAL_CREDENTIAL.search(url) or has_literal_password(url):
        declared.refuse(path, *LITERAL_PASSWORD)
        return url
    url = admitted(declared, path, url, admit_destination)
    try:
        destination = parse_destination(_REFERENCE.sub("1", url))
        if only == "web" and not isinstance(destination, WebDestination):
            raise Refused("the heartbeat needs an HTTP URL", hint="write https://HOST/PATH")
        if only == "report" and isinstance(destination, PagerDestination):
            raise Refused("a report cannot be sent to a pager", hint="write smtp://HOST?to=ADDRESS")
    except Refused as error:
        declared.refuse(path, error.message, error.hint)
    return url
