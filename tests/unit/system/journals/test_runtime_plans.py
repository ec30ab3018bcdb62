"""Failed or delayed writes of the plan views never crash the system process."""

import threading
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.system.journals import runtime_plans
from headworks.system.journals.process_folders import ProcessTable, entries
from headworks.system.journals.runtime_plans import RuntimePlans


def test_a_failed_view_write_is_not_fatal(tmp_path: Path) -> None:
    """A file in place of the directory raises OSError, as a full disk would."""
    (tmp_path / "runtime").mkdir()
    (tmp_path / "runtime/metadata").touch()
    plans = RuntimePlans(tmp_path)
    plans.put("system", "triggers", "main/web", {"when": "on-start"})
    plans.close()
    (tmp_path / "runtime/metadata").unlink()
    plans = RuntimePlans(tmp_path)
    plans.close()
    assert (tmp_path / "runtime/metadata/system.json").exists()


def test_the_final_plan_write_waits_for_writes_in_progress(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A thread may still be writing at shutdown, and a table allows only one writer."""
    put, writing, go, order = ProcessTable.put, threading.Event(), threading.Event(), list[str]()

    def slow(table: ProcessTable, changes: Mapping[str, Any], at: float) -> None:
        if not writing.is_set():
            writing.set()
            go.wait(60)
        put(table, changes, at)
        order.extend(changes)

    monkeypatch.setattr(ProcessTable, "put", slow)
    plans = RuntimePlans(tmp_path)
    plans.put("system", "triggers", "main/first", {"when": "on-start"})
    with ThreadPoolExecutor(2) as pool:
        pool.submit(plans._writer.flush)
        writing.wait(60)
        plans.put("system", "triggers", "main/last", {"when": "on-start"})
        last = pool.submit(plans.close)
        wait([last], timeout=0.2)
        go.set()
        last.result()
    assert order == ["main/first", "main/last"]
    assert entries(tmp_path / "runtime/system/triggers").keys() == {"main/first", "main/last"}


def test_on_a_full_disk_only_the_newest_state_of_each_plan_waits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put = ProcessTable.put

    def full(*_: Any) -> None:
        raise Unavailable("cannot write: no space")

    monkeypatch.setattr(runtime_plans, "WAITING_MAX", 3)
    monkeypatch.setattr(ProcessTable, "put", full)
    plans = RuntimePlans(tmp_path)
    for number in range(100):
        for unit in ("a", "b", "c", "one-too-many"):
            plans.put("system", "triggers", f"main/{unit}", {"seen": number})
        with pytest.raises(Unavailable):
            plans._writer.flush()
    assert len(plans._writer) == 3
    monkeypatch.setattr(ProcessTable, "put", put)
    plans.close()
    assert entries(tmp_path / "runtime/system/triggers") == {f"main/{unit}": {"seen": 99} for unit in "abc"}


def test_a_plan_that_changes_while_it_is_written_is_written_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put, plans = ProcessTable.put, RuntimePlans(tmp_path)

    def slow(table: ProcessTable, changes: Mapping[str, Any], at: float) -> None:
        put(table, changes, at)
        if changes["main/a"] == {"seen": 1}:
            plans.put("system", "triggers", "main/a", {"seen": 2})

    monkeypatch.setattr(ProcessTable, "put", slow)
    plans.put("system", "triggers", "main/a", {"seen": 1})
    plans.close()
    assert entries(tmp_path / "runtime/system/triggers") == {"main/a": {"seen": 2}}


def test_a_plan_that_changes_often_is_derived_when_it_is_written(tmp_path: Path) -> None:
    derived = list[int]()

    def plan(number: int) -> dict[str, int]:
        derived.append(number)
        return {"number": number}

    plans = RuntimePlans(tmp_path)
    for number in range(1000):
        plans.put("system", "scheduler", "main/often", partial(plan, number))
    plans.close()
    assert derived == [999]
    assert entries(tmp_path / "runtime/system/scheduler") == {"main/often": {"number": 999}}
