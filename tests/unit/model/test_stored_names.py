"""Names in the store and the journals survive renames in the code, because older homes contain them."""

import json
from typing import Any

import msgspec
import pytest

from headworks.model.codec import decode_state, encode_entry
from headworks.model.events import HistoryEvent
from headworks.model.keys import PLATFORM_KEY
from headworks.model.scheduling.trigger_input import InputItem, RunInput, TriggerInput, WatchedInput
from headworks.model.scheduling.triggers import StoreChange, Trigger
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Instance, PreviousSpec, Run, Start, State, Status, TriggerState

FILES = TriggerInput("/in/", (InputItem("a.csv", 7, 1.5),))
FILES_STORED = {"source": "/in/", "arrivals": [["a.csv", 7, 1.5]]}
WATCHED = WatchedInput({"7": 0}, FILES.items, 2.0, True, "old")
WATCHED_STORED = {"places": {"7": 0}, "pending": [["a.csv", 7, 1.5]], "last_at": 2.0, "silent": True, "older": "old"}


@pytest.mark.parametrize(
    ("value", "stored"),
    [
        (
            TriggerState("main/a", 2, {"0": 3.0}, {"1:main/b": "main/b#4"}, 9.0, {"r-1": 8.0}, watched={"0": WATCHED}),
            {
                "unit": "main/a",
                "platform_start": 2,
                "cursors": {"0": 3.0},
                "seen": {"1:main/b": "main/b#4"},
                "paused_until": 9.0,
                "booked": {"r-1": 8.0},
                "judged_until": None,
                "late": "",
                "late_since": 0.0,
                "watched_files": "",
                "watched": {"0": WATCHED_STORED},
            },
        ),
        (
            RunInput("main/a#1", 4.0, FILES, ("x",)),
            {"run": "main/a#1", "nominal_at": 4.0, "footprint": FILES_STORED, "arguments": ["x"], "after": []},
        ),
        (
            HistoryEvent("RunReady", "main/a", 1.0, "ready", {"run": "main/a#1"}),
            {"kind": "RunReady", "about": "main/a", "at": 1.0, "text": "ready", "data": {"run": "main/a#1"}},
        ),
    ],
)  # fmt: skip
def test_an_entry_is_stored_under_its_old_names(value: Any, stored: dict[str, Any]) -> None:
    encoded = json.loads(msgspec.json.encode(value))
    assert {name: encoded.get(name) for name in stored} == stored, "fields may only be added"
    assert msgspec.json.decode(json.dumps(stored), type=type(value)) == value


def test_fields_of_an_instance_and_its_runs_are_stored_under_their_old_names() -> None:
    run = Run("main/a#1", 1, "files", "d1", 1, 5.0, trigger_input=FILES)
    start = Start("files", 6.0, trigger_input=FILES)
    stored = json.loads(
        msgspec.json.encode(Instance("main/a", "main/a", status=Status.READY, run=run, starts=(start,)))
    )
    assert stored["found"] == "ready"
    assert stored["run"]["footprint"] == stored["starts"][0]["footprint"] == FILES_STORED
    assert stored.keys() == {
        "name", "unit", "up", "held", "found", "reason", "since_at", "number", "run", "last", "starts", "failures",
        "recent", "restarts", "again_at", "healthy", "bad_probes", "keeps", "claims", "oom_kills",
    }  # fmt: skip


def test_a_previous_spec_and_a_trigger_keep_their_old_names() -> None:
    spec = UnitSpec("main", "a", "task", ("true",), "/")
    assert json.loads(msgspec.json.encode(PreviousSpec(spec, "/r", "exit 1"))).keys() == {"unit", "root", "rejected"}
    stored = b'{"type":"change","prefix":"/a","overlap":"buffer_one"}'
    assert msgspec.json.encode(StoreChange("/a")) == stored
    assert msgspec.json.decode(stored, type=Trigger) == StoreChange("/a")


def test_the_head_is_stored_under_its_old_names() -> None:
    state = State(PlatformSpec("p", {}, root="/r", digest="d"), platform_start=3)
    stored = {"platform_start": 3, "name": "p", "digest": "d", "root": "/r", "topics": {}, "shared_topics": ["*"]}
    encoded = json.loads(encode_entry(state, PLATFORM_KEY))
    assert {name: encoded.get(name) for name in stored} == stored and "units" not in encoded
    decoded = decode_state([(PLATFORM_KEY, json.dumps(stored).encode())])
    assert (decoded.spec, decoded.platform_start) == (state.spec, 3)
