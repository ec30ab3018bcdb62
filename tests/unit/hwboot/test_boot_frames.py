"""Boot's wire format: frames, specs and notes, without a socket."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from headworks import errors
from hwboot import notifications, wire

GOOD = {"run": "main/web#1", "dir": "/d", "argv": ["x"]}


@given(st.lists(st.binary(max_size=30).map(lambda line: line.replace(b"\n", b"?"))), st.lists(st.integers(0, 50)))
def test_frame_parsing_is_independent_of_chunking(lines: list[bytes], cuts: list[int]) -> None:
    sent = b"".join(line + b"\n" for line in lines)
    buffer, taken = bytearray(), []
    for cut in [*cuts, len(sent)]:
        buffer += sent[:cut]
        sent = sent[cut:]
        taken += wire.take_frames(buffer)
    assert taken == [line for line in lines if line.strip()]
    assert buffer == b""


def test_the_size_limit_applies_to_complete_and_partial_frames() -> None:
    longest = b"x" * wire.FRAME_BYTES_MAX
    assert wire.take_frames(bytearray(longest + b"\n")) == [longest]
    assert wire.take_frames(bytearray(longest)) == []
    for late in (longest + b"x", longest + b"x\n"):
        with pytest.raises(wire.RequestError, match="cannot accept a frame"):
            wire.take_frames(bytearray(late))


@given(st.binary())
def test_a_malformed_frame_raises_a_request_error(frame: bytes) -> None:
    with pytest.raises(wire.RequestError, match="cannot read the frame"):
        wire.decode(frame)


def test_a_spec_gets_its_defaults_and_unknown_fields_are_ignored() -> None:
    """A newer system process may send fields that this boot does not support."""
    spec = wire.spawn_spec({**GOOD, "cwd": None, "colour": "blue"})
    assert (spec["cwd"], spec["stop"]["grace_s"], spec["stdout"]) == ("", 10.0, "/d/stdio/stdout")
    assert "colour" not in spec


@pytest.mark.parametrize(
    "wrong",
    [
        {"run": None},
        {"run": 7},
        {"run": "x" * 181},
        {"dir": "relative"},
        {"argv": []},
        {"argv": "sleep 1"},
        {"notify": 1},
        {"nice": True},
        {"stop": {"grace_s": "10"}},
        {"ready_fd": 2},
        {"ready_fd": 9},
        {"ready_fd": 60},
        {"listeners": ["a", "b"], "ready_fd": 4},
        {"listeners": list("abcdefg")},
    ],
)
def test_an_invalid_run_spec_is_refused(wrong: dict[str, Any]) -> None:
    with pytest.raises(wire.RequestError, match="cannot use"):
        wire.spawn_spec({**GOOD, **wrong})


def test_sd_notify_messages_are_parsed() -> None:
    assert notifications.parse(b"READY=1\nSTATUS=a=b\nnonsense\n\xff\nSTATUS=last") == {"READY": "1", "STATUS": "last"}


def test_every_boot_error_maps_to_a_headworks_error() -> None:
    """Boot cannot import the errors, so it refers to them by name."""
    for kind in ("Refused", "NotFound", "Conflict", "Unavailable", "Denied"):
        body = wire.RequestError(kind, "some_code", "cannot do it", "try").body
        error = errors.from_dict(body)
        assert (type(error).__name__, error.code, error.message, error.hint) == (
            kind,
            "some_code",
            "cannot do it",
            "try",
        )
