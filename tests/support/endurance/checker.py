"""Judges the evidence of an endurance run. Each check returns its violations as sentences.

The evidence comes from the senders, the targets, third-party clients and the alert receiver. Headworks contributes only
its conditions, and these excuse a record only if they are about the reader that missed it.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Set
from dataclasses import dataclass
from typing import NamedTuple

EXAMPLES_MAX = 8


class Copy(NamedTuple):
    """A record in a target. An at-least-once source may store a record repeatedly, each time with another `stamp`."""

    id: str
    stamp: str = ""


class DeadLetter(NamedTuple):
    id: str
    topic: str  # the dead-letter topic
    group: str  # the consumer group that gave up


class Condition(NamedTuple):
    id: str
    kind: str
    text: str
    affects: tuple[str, ...] = ()
    node: str = ""
    is_consequence: bool = False  # such as a unit that waits for another; it must clear, but raises no alert


class Alert(NamedTuple):
    """The notification of a new or continuing problem."""

    about: str
    text: str


class Run(NamedTuple):
    task: str
    scheduled_at: str


@dataclass(frozen=True, kw_only=True)
class Guarantee:
    """The promise of the connectors between some sources and a target."""

    readers: tuple[str, ...]  # the units on the route, by their original full names
    exactly_once: bool = True  # else at least once
    is_sampled: bool = False  # the source is not queued, so an outage skips records
    may_reject: bool = False  # valid records can become dead letters, such as the late records of a window
    may_expire: bool = False  # a topic on the route has an explicit retention


def duplicates(guarantee: Guarantee, arrived: Iterable[Copy]) -> list[str]:
    repeated = [copy.id for copy, count in Counter(arrived).items() if count > 1 and guarantee.exactly_once]
    return _violation(repeated, "records arrived more than once")


def inventions(sent: Set[str], arrived: Iterable[Copy]) -> list[str]:
    return _violation({copy.id for copy in arrived} - sent, "records arrived that were never sent")


def missing(acknowledged: Set[str], arrived: Iterable[Copy], covered: Set[str]) -> set[str]:
    return set(acknowledged) - {copy.id for copy in arrived} - covered


def losses(missing_ids: Set[str], pending: Set[str]) -> list[str]:
    """`pending`: the records that are still in a topic on the route."""
    return _violation(missing_ids - pending, "acknowledged records are neither delivered, pending nor reported")


def stalls(missing_ids: Set[str], pending: Set[str]) -> list[str]:
    """For a route that has had the time to catch up."""
    return _violation(missing_ids & pending, "records are still pending after the repair")


def covered_by_dead_letters(
    guarantee: Guarantee, dead_letters: Iterable[DeadLetter], conditions: Collection[Condition]
) -> set[str]:
    """The records that a reader of the route has put into a dead-letter topic that a condition names."""
    return {
        letter.id
        for letter in dead_letters
        if guarantee.may_reject
        and _is_reader(guarantee, letter.group.replace(".", "/", 1))
        and any(letter.topic in f"{condition.id} {condition.text}" for condition in conditions)
    }


def covered_by_incidents(
    guarantee: Guarantee, gone: Set[str], conditions: Iterable[Condition], *, disk_was_full: bool, time_has_passed: bool
) -> set[str]:
    """Of the records that are `gone` from the route's topics, those that an incident about one of its readers covers.

    An incident is no excuse for a loss without a cause: only a full disk or an explicit retention may delete records.
    """
    has_cause = disk_was_full or (guarantee.may_expire and time_has_passed)
    units = (unit for condition in conditions if condition.kind == "incident" for unit in condition.affects)
    return set(gone) if has_cause and any(_is_reader(guarantee, unit) for unit in units) else set()


def repeated_runs(runs: Iterable[Run]) -> list[str]:
    repeated = [" at ".join(run) for run, count in Counter(runs).items() if count > 1]
    return _violation(repeated, "scheduled times ran more than once")


def silent_conditions(lasting: Iterable[Condition], alerts: Iterable[Alert]) -> list[str]:
    silent = {condition.id for condition in lasting} - {alert.about for alert in alerts}
    return _violation(silent, "lasting conditions did not reach the alert receiver")


def remaining_conditions(conditions: Iterable[Condition]) -> list[str]:
    return _violation([f"{each.id} ({each.text})" for each in conditions], "conditions remain after the repair")


def _is_reader(guarantee: Guarantee, name: str) -> bool:
    """A renamed unit adds `-NUMBER` to its name, and the group of a stage adds `.to.TARGET`."""
    return any(name == unit or name.startswith((f"{unit}-", f"{unit}.")) for unit in guarantee.readers)


def _violation(examples: Collection[str], text: str) -> list[str]:
    shown = sorted(examples, key=lambda example: (len(example), example))[:EXAMPLES_MAX]
    return [f"{len(examples)} {text}, such as {', '.join(shown)}"] if examples else []
