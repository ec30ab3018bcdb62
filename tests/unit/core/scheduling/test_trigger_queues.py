"""Which data triggers take over a queue, and which changes are refused."""

from pathlib import Path

import pytest

from headworks.config import load
from headworks.core.scheduling.trigger_queues import inherited_inputs
from headworks.errors import Refused
from headworks.model.scheduling.trigger_input import InputItem, TriggerInput, WatchedInput
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, Run, Start, State, TriggerState
from headworks.system.requests.renamed_stages import check_renamed

WAITING = WatchedInput({"0": 9}, (InputItem("0", 8, 0.0),))


def tasks(directory: Path, **triggers: str) -> dict[str, UnitSpec]:
    lines = (f"  {name}: {{command: ['true'], trigger: [{trigger}]}}" for name, trigger in triggers.items())
    (directory / "platform.yaml").write_text("\n".join(["platform: p", "topics: {t: {}, u: {}}", "tasks:", *lines]))
    return load(directory).spec.units


def data(options: str = "", topic: str = "t") -> str:
    return f"{{data: {{topic: {topic}, {options}}}}}"


@pytest.mark.parametrize(
    "new", [{"b": data()}, {"b": data("formerly: other")}, {"a": data(topic="u"), "b": data("key: k")}]
)
def test_an_undecided_replacement_is_refused(tmp_path: Path, new: dict[str, str]) -> None:
    with pytest.raises(Refused, match="formerly: a`"):
        check_renamed(tasks(tmp_path, a=data()), tasks(tmp_path, **new))


@pytest.mark.parametrize(
    "new",
    [
        {"b": data("formerly: a")},
        {"b": data("formerly: main/a"), "c": data()},
        {"b": data("start: newest")},
        {"b": data(topic="u")},
        {"b": data("absent: 5m")},
        {"a": data("key: k"), "b": data()},
    ],
)
def test_other_changes_and_their_rollbacks_keep_or_need_no_queue(tmp_path: Path, new: dict[str, str]) -> None:
    before, after = tasks(tmp_path, a=data()), tasks(tmp_path, **new)
    check_renamed(before, after)
    check_renamed(after, before)
    state = State(trigger_states={"main/a": TriggerState("main/a", watched={"0": WAITING})})
    expected = {"main/b": {"0": WAITING}} if "formerly" in new["b"] else {}
    assert inherited_inputs(state, before, after) == expected


def test_each_trigger_of_a_topic_keeps_its_own_queue(tmp_path: Path) -> None:
    before = tasks(tmp_path, a=f"{data('key: x')}, {data('key: y')}")
    after = tasks(tmp_path, b=f"{data('key: y, formerly: a')}, {data('key: x, formerly: a')}")
    other = WatchedInput({"0": 5})
    state = State(trigger_states={"main/a": TriggerState("main/a", watched={"0": WAITING, "1": other})})
    assert inherited_inputs(state, before, after) == {"main/b": {"0": other, "1": WAITING}}


@pytest.mark.parametrize(("kept", "offsets"), [({}, [7, 8]), ({"a": data(topic="u")}, [8])])
def test_the_records_of_a_removed_task_s_starts_are_pending_again(
    tmp_path: Path, kept: dict[str, str], offsets: list[int]
) -> None:
    starts = tuple(
        Start("", 0.0, trigger_input=TriggerInput(topic, (InputItem("0", n, 0.0),)))
        for topic, n in (("t", 7), ("u", 3))
    )
    state = State(
        instances={"main/a": Instance("main/a", "main/a", starts=starts)},
        trigger_states={"main/a": TriggerState("main/a", watched={"0": WAITING})},
    )
    inherited = inherited_inputs(state, tasks(tmp_path, a=data()), tasks(tmp_path, b=data("formerly: a"), **kept))
    assert [item.number for item in inherited["main/b"]["0"].pending] == offsets


@pytest.mark.parametrize(("again_at", "offsets"), [(5.0, [7, 8]), (None, [8])])
def test_the_records_of_the_last_run_return_only_if_it_would_be_retried(
    tmp_path: Path, again_at: float | None, offsets: list[int]
) -> None:
    last = Run("main/a#1", 1, "", "", 1, 0.0, trigger_input=TriggerInput("t", (InputItem("0", 7, 0.0),)))
    state = State(
        instances={"main/a": Instance("main/a", "main/a", last=last, again_at=again_at)},
        trigger_states={"main/a": TriggerState("main/a", watched={"0": WAITING})},
    )
    inherited = inherited_inputs(state, tasks(tmp_path, a=data()), tasks(tmp_path, b=data("formerly: a")))
    assert [item.number for item in inherited["main/b"]["0"].pending] == offsets
