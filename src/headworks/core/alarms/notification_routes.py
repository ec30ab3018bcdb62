"""Decides which alerts a destination receives, and when: silences, routes and escalation. Pure."""

from collections.abc import Mapping
from fnmatch import fnmatchcase
from math import inf

from headworks.core.alarms.alerts import attended_groups, complete_groups
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.controls import has_labels
from headworks.model.alarms.rules import split_alarm_id
from headworks.model.specs import AlertRoute, AlertSettings
from headworks.names import short, split_node

CONFIRMATION_S = 20.0


def withheld(alerts: Mapping[str, Alert], settings: AlertSettings, url: str, now: float) -> dict[str, float]:
    """The alerts that are not due at a destination, with the seconds until they escalate to it, or infinity."""
    routes = _routes_to(settings, url)
    attended, waiting = attended_groups(alerts), dict[str, float]()
    groups = complete_groups(alerts)
    delays_s = _delays_s(routes, alerts)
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
    return 0 < _delay_s(_routes_to(settings, url), problem) < inf


def unconfirmed(alerts: Mapping[str, Alert], started_at: float, uptime_s: float) -> set[str]:
    """The copies from before a restart, until their nodes have had time to report whether they are still open."""
    if uptime_s >= CONFIRMATION_S:
        return set()
    return {id for id, alert in alerts.items() if split_node(id)[1] and alert.raised_at < started_at}


def receives_warnings(settings: AlertSettings, url: str) -> bool:
    """Whether a destination would hear that another one is failing."""
    return any(_matches(route, Problem("", "")) for route in _routes_to(settings, url))


def destination_name(settings: AlertSettings, url: str) -> str:
    """Its number in `hw alert test`, and its place in the configuration. The URL may hold a credential."""
    number = settings.to.index(url) + 1 if url in settings.to else "?"
    routes = (f"(route {n} of `alerts.routes`)" for n, route in enumerate(settings.routes, 1) if url in route.to)
    return f"destination {number} {next(routes, 'of `alerts.to`')}"


def _routes_to(settings: AlertSettings, url: str) -> list[AlertRoute]:
    return [route for route in settings.routes if url in route.to] or [AlertRoute((url,))]


def _delays_s(routes: list[AlertRoute], alerts: Mapping[str, Alert]) -> dict[str, float]:
    """The shared alert of a flood has no labels, so it follows its members. Only it reports their recovery."""
    delays_s = {id: _delay_s(routes, alert.problem) for id, alert in alerts.items()}
    by_label = [route for route in routes if route.labels]
    for alert in alerts.values() if by_label else ():
        if (group := alert.problem.group) in delays_s:
            delays_s[group] = min(delays_s[group], _delay_s(by_label, alert.problem))
    return delays_s


def _delay_s(routes: list[AlertRoute], problem: Problem) -> float:
    return min((route.escalate_after_s for route in routes if _matches(route, problem)), default=inf)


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
