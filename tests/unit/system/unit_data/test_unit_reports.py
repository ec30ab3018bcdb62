"""The pure model of reports: the current state and ring retention."""

import asyncio
import threading
from collections.abc import Collection, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.model.report_limits import REPORT_BYTES_MAX
from headworks.model.state import Exit, Instance, Now, Run
from headworks.system.unit_data import unit_reports
from headworks.system.unit_data.unit_reports import (
    KEPT,
    KEPT_RUNS,
    REPEATED_RUNS_MAX,
    Report,
    Reports,
    derived,
    merged,
    reported,
    resources,
)

NOW = Now(steady=1000.0, wall=5000.0)


def run(number: int, **more: object) -> Run:
    return Run(f"main/web#{number}", number, "asked", "", 1, 900.0, started_at=900.0 + number, **more)  # type: ignore[arg-type]


def test_start_and_exit_reports_are_derived_from_the_state_in_order() -> None:
    ended = run(1, pid=7, exit=Exit(code=3), ended_at=950.0, ran_s=49.0, ok=False)
    derived_reports = derived(Instance("main/web", "main/web", last=ended, run=run(2, pid=8)), NOW)
    assert [(report.kind, report.run, report.report_time) for report in derived_reports] == [
        ("spawn", "main/web#1", 4901.0), ("exit", "main/web#1", 4950.0), ("spawn", "main/web#2", 4902.0),
    ]  # fmt: skip
    assert derived_reports[1].report["code"] == 3 and derived_reports[1].report["text"] == "exited with status 3"
    again = merged(merged(Reports(), derived_reports), derived_reports)
    assert again.reports == derived_reports and again.last_report == 4902.0


def test_reports_of_one_kind_do_not_evict_other_kinds() -> None:
    file = merged(Reports(), derived(Instance("main/web", "main/web", run=run(1)), NOW))
    for number in range(300):
        file = merged(file, [reported(b"%d" % number, "main/web#1", 1.0)])
        file = merged(file, [resources("main/web#1", 1.5, 10, Now(0.0, 10.0 + number))])
    kinds = [report.kind for report in file.reports]
    assert (kinds[0], kinds.count("own"), kinds.count("resources")) == ("spawn", KEPT["own"], KEPT["resources"])
    assert [report.report for report in file.reports if report.kind == "own"][-1] == "299"
    for number in range(2, 200):
        file = merged(file, derived(Instance("main/web", "main/web", run=run(number)), NOW))
    kinds = [report.kind for report in file.reports]
    assert (kinds.count("spawn"), kinds.count("own")) == (KEPT_RUNS, KEPT["own"])


def test_large_reports_are_bounded_in_bytes_and_too_large_ones_refused() -> None:
    file = Reports()
    for _ in range(20):
        file = merged(file, [reported(b"x" * REPORT_BYTES_MAX, "main/web#1", 1.0)])
    assert len(file.reports) == 4
    with pytest.raises(Refused):
        reported(b"x" * (REPORT_BYTES_MAX + 1), "main/web#1", 1.0)


def test_no_report_is_lost_when_two_threads_write_at_the_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    writing, go = threading.Event(), threading.Event()

    def slow(old: Reports, new: Sequence[Report], kept_runs: Collection[int]) -> Reports:
        if not writing.is_set():
            writing.set()
            go.wait(60)
        return merged(old, new, kept_runs)

    monkeypatch.setattr(unit_reports, "merged", slow)
    reporter = unit_reports.Reporter(tmp_path)
    with ThreadPoolExecutor(2) as pool:
        reporter.add("main/web", [reported(b"1", "main/web#1", 1.0)])
        pool.submit(reporter._writer.flush)
        writing.wait(60)
        reporter.add("main/web", [reported(b"2", "main/web#1", 2.0)])
        last = pool.submit(reporter._writer.close)
        wait([last], timeout=0.2)
        go.set()
        last.result()
    assert [report.report for report in unit_reports.read(reporter.path("main/web")).reports] == ["1", "2"]


@pytest.mark.parametrize(("runs", "expected"), [(REPEATED_RUNS_MAX, [10, 10, 20]), (REPEATED_RUNS_MAX + 1, [10, 20])])
def test_the_usage_of_many_runs_is_written_only_when_it_changes(tmp_path: Path, runs: int, expected: list[int]) -> None:
    reporter = unit_reports.Reporter(tmp_path)
    for minute, rss_bytes in enumerate((10, 10, 20)):
        used = {f"main/web.{number}#1": (0.0, rss_bytes) for number in range(runs)}
        reporter.add_usage(used, Now(60.0 * minute, 60.0 * minute))
    asyncio.run(reporter.finish())
    assert [report.report["rss_bytes"] for report in unit_reports.read(reporter.path("main/web.0")).reports] == expected
