"""kill -9 of the system process between the decision to start and the start, for each of the six overlap policies."""

import os
import signal
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path
from typing import get_args

import pytest

from headworks.model.scheduling.triggers import Every, Overlap
from headworks.model.specs import UnitSpec
from support.platform import Platform, running, task
from support.waiting import wait_for

PERIOD_S = 0.5
DEATHS = 4


def _busy(diary: Path, rule: Overlap) -> UnitSpec:
    """A task that overruns its next scheduled time, and logs each run at startup."""
    script = f'echo "$HEADWORKS_RUN $HEADWORKS_NOMINAL_AT" >> {diary}; sleep 0.8'
    more = {"concurrency": 3} if rule == "allow_all" else {}
    return task(
        rule.replace("_", "-"),
        ["/bin/sh", "-c", script],
        triggers=(Every(PERIOD_S, overlap=rule, missed="all"),),
        **more,
    )


def _deaths(platform: Platform) -> None:
    """Kill each process at a failpoint right after a commit, before it acts on its decision."""
    failpoint = platform.home / "runtime/system/die_at"
    for number in range(DEATHS):
        failpoint.write_text(f"after_commit:{number + 1}")
        with suppress(ProcessLookupError):  # the process that just came up may have reached the failpoint already
            os.kill(platform.system_pid(), signal.SIGKILL)
        wait_for(lambda: not failpoint.exists(), "the death")  # the file is removed when it takes effect


@pytest.mark.slow
def test_each_scheduled_time_is_recorded_once_and_never_runs_twice_under_any_policy() -> None:
    rules = get_args(Overlap)
    with running() as platform:
        diary = platform.home / "diary"
        platform.apply(*(_busy(diary, rule) for rule in rules))
        wait_for(
            lambda: len({line.split("#")[0].split(".")[0] for line in diary.read_text().splitlines()}) == 6,
            "all to run",
        )
        _deaths(platform)
        last = wait_for(lambda: {rule: _records(platform, rule)[-1][1] for rule in rules}, "an answer")
        wait_for(
            lambda: all(_records(platform, rule)[-1][1] > last[rule] for rule in rules), "the schedules to continue"
        )
        for rule in rules:
            records = _records(platform, rule)
            expected = records[0][0]
            for first, end, count in records:
                assert abs(first - expected) < 1e-3, f"{rule}: {expected} is missing, or {first} is on record twice"
                assert abs(end - first - (count - 1) * PERIOD_S) < 1e-3
                expected = end + PERIOD_S
        platform.ask("cancel", *(rule.replace("_", "-") for rule in rules))
        platform.apply()
        runs = Counter(line.split()[0] for line in diary.read_text().splitlines())
        assert max(runs.values()) == 1, runs.most_common(3)
        nominal: dict[str, Counter[str]] = defaultdict(Counter)
        for line in diary.read_text().splitlines():
            nominal[line.split("#")[0].split(".")[0]][line.split()[1]] += 1
        most = {unit: max(times.values()) for unit, times in nominal.items()}  # times have a resolution of 1 s
        assert max(most.values()) <= 1 / PERIOD_S, most


def _records(platform: Platform, rule: str) -> list[tuple[float, float, int]]:
    """Return the recorded times of a schedule in order, as first, last and count."""
    about = f"main/{rule.replace('_', '-')}"
    answer = platform.get(f"/v1/events?after=0&limit=10000&about={about}&kind=ScheduleFired&kind=ScheduleSkipped")
    events = [event["data"] for event in answer["events"]]
    return sorted((firing["first"], firing["last"], firing["count"]) for firing in events)
