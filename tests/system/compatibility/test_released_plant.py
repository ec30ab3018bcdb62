"""From devices to notifications, a version-1 file gives the results of the releases, except for listed corrections.

See `tests/support/differential/`.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import zip_longest
from pathlib import Path
from typing import Any

import pytest

from support.cli import site
from support.differential import NEXT, RELEASES
from support.differential.changes import TOPIC_CORRECTIONS, PlantDifference, is_listed_for_plant, is_same
from support.differential.incidents import ACKNOWLEDGEMENT, DEVICE_ALERT, LIMIT_ALERT, LIST_ALERT, TASK_RUNS, Incidents
from support.differential.irregular_topic import RULES, run_topic
from support.differential.plant import run_shift, running_devices
from support.differential.plant_results import Platform, Results, results_of
from support.ports import free_port
from support.receivers import http_server
from support.released_site import released_site
from support.sizes import FIRST_SEED, size

LATEST = list(RELEASES)[-1]
FIRST_WITH_RULES = "0.3.0"
FIRST_WITH_LISTS = "0.4.0"


@contextmanager
def platforms_of(releases: list[str], directory: Path) -> Iterator[list[Platform]]:
    """One platform for each of these releases and one for the working tree, oldest first."""
    with ExitStack() as stack:
        sites = {
            version: released_site(version, RELEASES[version], directory / version, reads_devices=True)
            for version in releases
        }
        platforms = []
        for version, context in (sites | {NEXT: site()}).items():
            receiver = stack.enter_context(http_server())
            here = stack.enter_context(context)
            here.starts = True  # for so few commands, that is cheaper than a process that forks
            platforms.append(Platform(version, here, free_port(), receiver))
        yield platforms


def run_plant(releases: list[str], directory: Path) -> dict[str, Results]:
    with running_devices(directory) as devices, platforms_of(releases, directory) as platforms:
        run_shift(devices, platforms)
        return {platform.version: results_of(platform) for platform in platforms}


def run_incidents(releases: list[str], directory: Path) -> dict[str, Results]:
    with platforms_of(releases, directory) as platforms:
        return Incidents(platforms).run()


def releases_since(first: str) -> list[str]:
    releases = list(RELEASES)
    return releases[releases.index(first) :]


def is_kept(old: list[Any], new: list[Any], name: str) -> bool:
    """Notifications may gain fields."""
    if name.startswith("notifications ") and len(old) == len(new):
        new = [{field: item[field] for field in before if field in item} for before, item in zip(old, new, strict=True)]
    return is_same(old, new)


def unlisted_differences(history: dict[str, Results]) -> Iterator[PlantDifference]:
    """A release's result is explained if it is a later version's, or if a later version has listed the change."""
    versions = list(history)
    for index, version in enumerate(versions[:-1]):
        for name in sorted({name for results in history.values() for name in results}):
            old = history[version].get(name, [])
            differences = {
                later: PlantDifference(name, old, history[later].get(name, []), history[later])
                for later in versions[index + 1 :]
            }
            if not any(
                is_kept(old, difference.new, name) or is_listed_for_plant(later, difference)
                for later, difference in differences.items()
            ):
                yield differences[versions[-1]]


def described(history: dict[str, Results]) -> list[str]:
    return [f"{name}: {old}, now {new}" for name, old, new, _ in unlisted_differences(history)]


def test_every_difference_from_the_latest_release_is_listed(tmp_path: Path) -> None:
    history = run_plant([LATEST], tmp_path)
    assert described(history) == []

    results = history[NEXT]
    for clock in ("exact", "slow", "frozen"):
        assert [item["kind"] for item in results[f"notifications tripped {clock}"]] == ["AlertRaised", "AlertSolved"]

    # The plant must reach the defaults that version 2 changes: `/` drops the remainder, and dates are those of UTC.
    assert [record["percent"] for record in results["records yields press"]] == [7, 12, None]
    assert "alarms scrap press" not in results
    assert [row["day"] for row in results["query by date"]] == ["2025-02-28", "2025-03-01", "2025-03-02"]
    assert [line.split(",")[2] for line in results["query export of a day"]] == ["scrap", "9", "40", "0"]


@pytest.mark.slow
def test_every_difference_from_an_earlier_release_is_listed(tmp_path: Path) -> None:
    history = run_plant(releases_since(FIRST_WITH_RULES), tmp_path)
    assert described(history) == []

    # The comparison finds the alarms that 0.4.0 suppressed, and nothing else in that release.
    suppressed = unlisted_differences({version: history[version] for version in ("0.3.0", "0.4.0")})
    assert [(difference.name, difference.new) for difference in suppressed] == [
        (f"{kind} tripped {clock}", []) for kind in ("alarms", "notifications") for clock in ("frozen", "slow")
    ]


def test_incidents_differ_from_the_latest_release_only_as_listed(tmp_path: Path) -> None:
    history = run_incidents([LATEST], tmp_path)
    assert described(history) == []

    # Being equal to 0.5.0 is not enough where that release differs from 0.4.0.
    results = history[NEXT]
    assert results[f"events {LIST_ALERT}"] == ["AlertRaised", "AlertTaken", "AlertSolved"]
    assert (results[ACKNOWLEDGEMENT], results[TASK_RUNS]) == ([0], ["called"])
    assert [name for name in results if "rule:high" in name] == []


@pytest.mark.slow
def test_incidents_differ_from_earlier_releases_only_as_listed(tmp_path: Path) -> None:
    history = run_incidents(releases_since(FIRST_WITH_LISTS), tmp_path)
    assert described(history) == []

    # The comparison finds the ID that 0.5.0 dropped and its false alarms, and nothing else in that release.
    breaks = unlisted_differences({version: history[version] for version in ("0.4.0", "0.5.0")})
    false_alerts = ("rule:high:imported", "rule:high:delayed", "stage-warning:main/alert-high")
    assert {difference.name for difference in breaks} == {
        f"events {LIST_ALERT}",
        ACKNOWLEDGEMENT,
        TASK_RUNS,
        *(f"{view} {id}" for view in ("events", "listed", "messages") for id in false_alerts),
    }


@pytest.mark.slow
def test_an_irregular_topic_has_the_results_of_the_latest_release(tmp_path: Path) -> None:
    with platforms_of([LATEST], tmp_path) as platforms:
        old, new = run_topic(platforms, FIRST_SEED, size("RELEASED_TOPIC_EPISODES", 20)).values()
    corrections = [explains for (version, _), explains in TOPIC_CORRECTIONS.items() if version == NEXT]
    unlisted = []
    for name in sorted({*old, *new}):
        difference = PlantDifference(name, old.get(name, []), new.get(name, []), new)
        pairs = zip_longest(map(repr, difference.old), map(repr, difference.new))  # 1 differs from 1.0
        changed = [f"{name}: {before}, now {after}" for before, after in pairs if before != after]
        if changed and not any(explains(difference) for explains in corrections):
            unlisted.append(changed[0])
    assert not unlisted, "\n".join([f"TEST_SEED={FIRST_SEED}", *unlisted])
    assert {name.split()[1] for name in new if name.startswith("transitions ")} == set(RULES)


def test_a_changed_alert_is_a_correction_only_if_it_is_right() -> None:
    messages = ["AlertRaised", "AlertSolved"]
    of_list = {f"messages {LIST_ALERT}": messages}
    assert not described({"0.4.0": of_list, "0.5.0": {f"messages {DEVICE_ALERT}": messages}})
    assert described({"0.4.0": of_list, "0.5.0": {f"messages {DEVICE_ALERT}": messages[:1]}})
    assert described({"0.4.0": of_list, "0.5.0": {}})

    once, twice = ({f"messages {LIMIT_ALERT}": kinds} for kinds in (["AlertRaised"], ["AlertRaised", "AlertRepeated"]))
    assert not described({"0.5.0": twice, "0.6.0": once})
    assert described({"0.5.0": once, "0.6.0": twice})

    assert not described({"0.5.0": {ACKNOWLEDGEMENT: [4]}, "0.6.0": {ACKNOWLEDGEMENT: [0]}})
    assert described({"0.5.0": {ACKNOWLEDGEMENT: [4]}, "0.6.0": {ACKNOWLEDGEMENT: [1]}})

    assert not described({"0.5.0": {"messages rule:high:imported": messages}, "0.6.0": {}})
    assert described({"0.5.0": {}, "0.6.0": {"messages rule:high:imported": messages}})
    assert described({"0.5.0": {"messages rule:timer:timer": messages}, "0.6.0": {}})


def test_a_changed_alarm_is_a_correction_only_if_it_is_right() -> None:
    episode = ["firing", "resolved"]

    def alarms(**states: list[str]) -> Results:
        states = {"exact": episode, **states}
        return {
            f"alarms tripped {clock}": [{"subject": clock, "state": state} for state in states[clock]]
            for clock in states
        }

    assert not described({"0.4.0": alarms(), "0.5.0": alarms(slow=episode)})
    assert described({"0.4.0": alarms(slow=episode), "0.5.0": alarms()})
    assert described({"0.4.0": alarms(), "0.5.0": alarms(slow=["firing"])})
    assert described({"0.4.0": alarms(), "0.5.0": alarms(exact=["firing"])})
    assert described({"0.3.0": alarms(), "0.4.0": alarms(slow=episode)})
