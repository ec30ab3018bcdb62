"""Arbitrary external text can be stored, and file names round-trip unchanged."""

import json
import os
from collections import deque
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from headworks.core.fold import fold
from headworks.model import codec
from headworks.model import events as e
from headworks.model.escaping import encode_json, escape, unescape, with_valid_text
from headworks.model.scheduling.trigger_input import InputItem, TriggerInput
from headworks.model.scheduling.triggers import File
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Exit, Now, Request, State
from headworks.system.journals.boot_journal import BootJournal
from headworks.system.loop.controller import Controller
from headworks.system.runs.run_input import write_run_input
from headworks.system.scheduling.streams_engine import StreamsEngine

ODD = "a\udcf6\ud800\0\x1b"


@given(st.binary(max_size=40) | st.text("\\x5cf6\udcf6", max_size=12).map(os.fsencode))
def test_a_file_name_round_trips_byte_for_byte(name: bytes) -> None:
    text = escape(os.fsdecode(name))
    assert os.fsencode(unescape(text)) == name
    assert msgspec.json.decode(msgspec.json.encode(text)) == text


def test_ordinary_file_names_are_unchanged() -> None:
    assert escape("Füße\\x.csv") == "Füße\\x.csv"
    assert escape("gr\udcf6\udcdfe") == "gr\\xf6\\xdfe"


def test_a_serialisable_value_is_not_copied() -> None:
    event = e.RunStatus("main/a#1", "well")
    assert with_valid_text(event) is event
    assert json.loads(encode_json({ODD: [ODD]})) == {"a\\xf6\\ud800\0\x1b": ["a\\xf6\\ud800\0\x1b"]}


class _Deaf:
    """A state store that is never used."""

    def __init__(self) -> None:
        self.on_trouble: Any = None


@pytest.mark.parametrize(
    "event",
    [
        e.RunStatus("main/a#1", ODD),
        e.RunReady("main/a#1", ODD),
        e.RunEnded("main/a#1", Exit(cause="spawn", detail=ODD)),
        e.ProbeCompleted("main/a#1", False, ODD),
        e.SignalSent("r1", "main/a", ODD),
        e.EntryChanged(f"/user/{ODD}", 7),
        e.RecordsArchived("1", ODD),
        e.Requested(Request("r1", "run", ("main/a",), ODD, 0.0, {ODD: ODD})),
        e.DataArrived("main/a", File(folder="/in/", pattern="*"), (InputItem(ODD, 1, 0.0),)),
        e.ConfigApplied(PlatformSpec("p", {"main/a": UnitSpec("main", "a", "task", ("x", ODD), "/", env={ODD: ODD})})),
    ],
    ids=lambda event: type(event).__name__,
)
def test_any_reported_text_can_be_serialised(event: Any) -> None:
    controller = Controller(None, _Deaf(), State(), None)  # type: ignore[arg-type]
    controller.report(event)
    events: deque[e.Event] = controller._inbox
    unit = UnitSpec("main", "a", "task", ("x",), "/", triggers=(File(folder="/in/", pattern="*"),))
    state = fold(State(), [e.ConfigApplied(PlatformSpec("p", {"main/a": unit}))], Now(1.0, 1.0))
    draft = fold(state, events, Now(1.0, 1.0))
    assert all(codec.encode_entry(draft, key) is not None for key in draft.writes)
    msgspec.json.encode(draft.events)


def test_the_journal_of_boot_takes_any_arguments(tmp_path: Path) -> None:
    journal = BootJournal(tmp_path)
    journal.record_request("spawn", "main/a#1", argv=["echo", ODD])
    journal.record_event({"seq": 1, "event": "status", "text": ODD})
    journal.close()


def test_a_run_receives_the_original_file_name(tmp_path: Path) -> None:
    trigger_input = TriggerInput("/in/", (InputItem("gr\\xf6\\xdfe", 1, 5.0), InputItem("b.csv", 2, 6.0)))
    given = write_run_input(StreamsEngine(str(tmp_path)), "main/a#1", trigger_input, None)
    assert os.fsencode(given["HEADWORKS_FILE"]) == b"/in/gr\xf6\xdfe"
    lines = [json.loads(line)["file"] for line in Path(given["HEADWORKS_RECORDS"]).read_text().splitlines()]
    assert lines == [{"base64": "L2luL2dy9t9l"}, "/in/b.csv"]
