"""Decides which alerts a destination receives, and when: silences, routes and escalation. Pure."""

from collections.abc import Mapping
from fnmatch import fnmatchcase
from math import inf

from msgspec.structs import replace

from headworks.core.alarms.alerts import attended_groups, complete_groups
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.controls import has_labels
from headworks.model.alarms.rules import others_id, split_alarm_id
from headworks.model.specs import AlertRoute, AlertSettings
from headworks.names import short, split_node

CONFIRMATION_S = 20.0


def withheld(alerts: Mapping[str, Alert], settings: AlertSettings, url: str, now: float) -> dict[str, float]:
    """The alerts that are not due at a destination, with the seconds until they escalate to it, or infinity."""
    attended, waiting = attended_groups(alerts), dict[str, float]()
    groups = complete_groups(alerts)
    delays_s = _delays_s(settings, url, alerts)
    for id, alert in alerts.items():
        delay_s = delays_s[id]
        members = (alerts[member] for member in groups.get(id, ()))
        unattended = [item for item in members if not (item.taken_by or item.is_silenced)] or [alert]
        age_s = now - min(max(item.raised_at, item.resumed_at) for item in unattended)
        if alert.is_silenced or (delay_s and (alert.taken_by or id in attended)):
            waiting[id] = inf
        elif abs(age_s) < delay_s:  # after a large clock step back, it is due at once
            waiting[id] = delay_s - age_s
    return waiting


def escalates(problem: Problem, settings: AlertSettings, url: str) -> bool:
    """Whether a destination receives an alert only after a delay."""
    return 0 < _delay_s(_routes_for(problem, _routes_to(settings, url), _all_routes(settings))) < inf


def unconfirmed(alerts: Mapping[str, Alert], started_at: float, uptime_s: float) -> set[str]:
    """The copies from before a restart, until their nodes have had time to report whether they are still open."""
    if uptime_s >= CONFIRMATION_S:
        return set()
    return {id for id, alert in alerts.items() if split_node(id)[1] and alert.raised_at < started_at}


def receives_warnings(settings: AlertSettings, url: str) -> bool:
    """Whether a destination would hear that another one is failing."""
    return bool(_routes_for(Problem("", ""), _routes_to(settings, url), _all_routes(settings)))


def destination_name(settings: AlertSettings, url: str) -> str:
    """Its number in `hw alert test`, and its place in the configuration. The URL may hold a credential."""
    number = settings.to.index(url) + 1 if url in settings.to else "?"
    routes = (f"(route {n} of `alerts.routes`)" for n, route in enumerate(settings.routes, 1) if url in route.to)
    return f"destination {number} {next(routes, 'of `alerts.to`')}"


def _routes_to(settings: AlertSettings, url: str) -> list[AlertRoute]:
    return [route for route in settings.routes if url in route.to] or [AlertRoute((url,))]


def _all_routes(settings: AlertSettings) -> list[AlertRoute]:
    return [AlertRoute(())] if settings.unfiltered else list(settings.routes)


def _routes_for(problem: Problem, own: list[AlertRoute], all_routes: list[AlertRoute]) -> list[AlertRoute]:
    """The routes of one destination that an alert takes. One that matches no route at all takes each of them.

    If all of them escalate, it takes the earliest without the delay, because nobody could acknowledge it in time.
    """
    if any(_matches(route, problem) for route in all_routes):
        return [route for route in own if _matches(route, problem)]
    earliest_s = _delay_s(all_routes)
    return [replace(route, escalate_after_s=0.0) if route.escalate_after_s == earliest_s else route for route in own]


def _delays_s(settings: AlertSettings, url: str, alerts: Mapping[str, Alert]) -> dict[str, float]:
    """The shared alert of a flood has no labels, so it follows its members. Only it reports their recovery."""
    own, all_routes = _routes_to(settings, url), _all_routes(settings)
    delays_s = {id: _delay_s(_routes_for(alert.problem, own, all_routes)) for id, alert in alerts.items()}
    if not any(route.labels for route in settings.routes):
        return delays_s
    for id, alert in alerts.items():
        if split_node(id)[0] == others_id(split_alarm_id(id)[0]):  # its members may all have routes
            delays_s[id] = _delay_s([route for route in own if _matches(route, alert.problem)])
    for id, alert in alerts.items():
        if (group := alert.problem.group) in delays_s:
            delays_s[group] = min(delays_s[group], delays_s[id])
    return delays_s


def _delay_s(routes: list[AlertRoute]) -> float:
    return min((route.escalate_after_s for route in routes), default=inf)


def _matches(route: AlertRoute, problem: Problem) -> bool:
    """An outage also goes where the alarms would go that it prevents. Unless it names devices, it concerns all."""
    fits_labels = not route.labels or has_labels(problem, route.labels, on_all_devices=False)
    if fits_labels and _selects(route, split_alarm_id(problem.about)[0], problem.severity):
        return True
    return (fits_labels or not problem.devices) and any(_selects(route, *rule) for rule in problem.blinds)


def _selects(route: AlertRoute, rule: str, severity: str) -> bool:
    if route.severity and severity not in route.severity:
        return False
    if not route.rules:
        return True
    return bool(rule) and any(fnmatchcase(rule, short(pattern)) for pattern in route.rules)
