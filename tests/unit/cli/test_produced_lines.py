"""The lines of standard input that `hw topic produce` writes as records."""

import io

import pytest

from headworks.cli.topics.records import lines_of
from headworks.errors import Refused

TEXT = "offen\nKessel Süd;3\n\nzu"
LINES = ["offen", "Kessel Süd;3", "", "zu"]


@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        TEXT.encode("utf-8-sig"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r\n").encode("utf-8-sig"),
        f"{TEXT}\r\n".encode(),
    ],
    ids=["Unix", "with a mark", "Windows", "Windows with a mark", "mixed"],
)
@pytest.mark.parametrize("size", [1, 8192])
def test_produced_records_are_independent_of_editor_formatting(data: bytes, size: int) -> None:
    lines = [line for some in lines_of(_in_pieces(data, size)) for line in some]
    assert lines == [line.encode() for line in LINES]


def test_utf16_input_is_refused() -> None:
    """PowerShell 5 writes it with `>`."""
    with pytest.raises(Refused, match="UTF-16"):
        list(lines_of(_in_pieces(TEXT.encode("utf-16"), 8192)))


def _in_pieces(data: bytes, size: int) -> io.BufferedReader:
    """A stream that returns chunks of this size."""
    return io.BufferedReader(io.BytesIO(data), buffer_size=size)  # type: ignore[arg-type]
