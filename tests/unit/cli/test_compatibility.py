"""The interfaces of older versions still exist, as docs/reference/compatibility.md promises.

system/cli/test_compatible_answers.py compares command output and the environment of units.
"""

import pytest

from headworks.config.planning import plan
from headworks.unit import Unit
from support import offer
from support.config import loaded_from

COMMITS = sorted(path.name for path in offer.OLDER.iterdir())


@pytest.fixture(scope="module")
def current() -> set[str]:
    return set(offer.lines())


@pytest.mark.parametrize("commit", COMMITS)
def test_released_commands_keys_routes_and_modules_still_exist(commit: str, current: set[str]) -> None:
    # The old schema had a wildcard below `limits`, but validation accepted only these names.
    rlimits = "as core cpu data fsize memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack"
    before = {
        line.replace(".limits.*", f".limits.{name}") if ".yaml " in line else line
        for line in offer.older(commit, "offer")
        for name in rlimits.split()
    }
    before |= {line.replace(" needs folder", " needs directory") for line in before if line.startswith("hw topic ")}
    assert len(before) > 1000
    assert offer.broken(before, current) == []


def test_removed_and_newly_required_items_are_detected() -> None:
    before = {"hw logs option --since value", "hw logs option -n value", "hw logs needs name"}
    now = {"hw logs option -n value", "hw logs needs until", "hw new needs name"}
    assert offer.broken(before, now) == [
        "is gone: hw logs option --since value",
        "must be given now: hw logs needs until",
    ]


def test_a_unit_keeps_the_attributes_of_423e72b() -> None:
    assert {"place", "talker"} <= vars(Unit("/nowhere", "token")).keys()


def test_find_home_works_under_every_released_import_path(tmp_path) -> None:
    from headworks.client import find_home, home

    for function in (find_home, find_home.find_home, home.find_home):
        assert function(str(tmp_path)) == tmp_path


@pytest.mark.parametrize(("retries", "changed"), [(0, False), (2, True)])
def test_the_former_default_backoff_is_a_change_only_for_tasks_that_retry(tmp_path, retries, changed) -> None:
    text = f"version: 2\nplatform: p\ntasks:\n  report:\n    command: [date]\n    retries: {retries}\n"
    old = loaded_from(tmp_path, text + "    restart: {backoff: 100ms, backoff_max: 1m}\n").spec
    planned = plan(old, loaded_from(tmp_path, text).spec)
    assert (planned.changed, planned.changes[0].step) == (changed, "reload" if changed else "none")
