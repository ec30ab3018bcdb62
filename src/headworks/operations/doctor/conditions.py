"""Checks that read the platform's list of conditions (`model/health/conditions.py`)."""

import time
from collections.abc import Iterable, Iterator

from headworks.client.responses import Condition
from headworks.names import short, short_names
from headworks.operations.doctor import CheckedPlatform, Problem
lazy from headworks.config.certificate_conditions import certificate_conditions

BROKER_CONDITIONS = ("topics:broker", "topics:listener")


def broker(platform: CheckedPlatform) -> Iterator[Problem]:
    """The embedded broker starts"""
    yield from _problems(
        item for item in _topic_conditions(platform) if item["id"] == "topics:broker" and item["halts"]
    )


def broker_limits(platform: CheckedPlatform) -> Iterator[Problem]:
    """The embedded broker has enough resources"""
    yield from _problems(
        item for item in _topic_conditions(platform) if item["id"] in BROKER_CONDITIONS and not item["halts"]
    )


def topics(platform: CheckedPlatform) -> Iterator[Problem]:
    """Topics match their declarations"""
    yield from _problems(item for item in _topic_conditions(platform) if item["id"] not in BROKER_CONDITIONS)


def _topic_conditions(platform: CheckedPlatform) -> list[Condition]:
    return [condition for condition in platform.conditions if condition["kind"] == "topics"]


def dead_letters(platform: CheckedPlatform) -> Iterator[Problem]:
    """No dead letters are pending"""
    yield from _problems(condition for condition in platform.conditions if condition["kind"] == "dead-letters")


def certificates(platform: CheckedPlatform) -> Iterator[Problem]:
    """Certificates are valid and not about to expire"""
    for condition in certificate_conditions(platform.home, platform.spec, time.time()):  # also for a stopped platform
        yield Problem(condition.text, condition.fix)


def conditions(platform: CheckedPlatform) -> Iterator[Problem]:
    """The platform reports no other condition"""
    yield from _problems(condition for condition in platform.conditions if not _is_covered(platform, condition))


def _is_covered(platform: CheckedPlatform, condition: Condition) -> bool:
    """Whether a condition is expected to clear, or an earlier check has reported it."""
    if condition["pending"]:
        return True
    if condition["kind"] == "certificate" and not condition["node"]:  # its text changes over time
        return any(text.startswith("the certificate of ") for text in platform.reported)
    if condition["kind"] == "unit" and not condition["node"]:
        subjects = (f"{short(condition['id'])} ", f"{short(condition['id'])}.")
        return any(text.startswith(subjects) for text in platform.reported)
    return any(text in short_names(condition["text"]) or text in condition["text"] for text in platform.reported)


def _problems(conditions: Iterable[Condition]) -> Iterator[Problem]:
    for condition in conditions:
        command = "" if condition["command"] == "hw doctor" else condition["command"]
        yield Problem(short_names(condition["text"]), condition["fix"] or command or "see `hw status`")


CHECKS = (broker, broker_limits, topics, dead_letters, certificates, conditions)
