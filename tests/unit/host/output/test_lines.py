"""Splitting raw bytes into lines, converting them to and from records, and rejoining partial lines."""

from hypothesis import given
from hypothesis import strategies as st

from headworks.host.output.lines import (
    LINES_MAX,
    PART_BYTES_MAX,
    Line,
    cut,
    decode_read,
    join_parts,
    lines_in,
    pack_lines,
    text_of_drop,
    to_line,
)
from headworks.streams.log.record_batch import seal, unpack

LINE = Line("main/web.1#12", "stdout", 1_700_000_000.25, b"")


def test_complete_lines_are_split_off_and_the_rest_is_buffered() -> None:
    assert cut(b"a\n\nb\r\nhal") == ([b"a", b"", b"b\r"], 6, False)
    assert cut(b"half") == ([], 0, False)
    assert cut(b"") == ([], 0, False)


def test_a_long_line_is_cut_into_parts() -> None:
    long = b"x" * PART_BYTES_MAX
    assert cut(long) == ([long], PART_BYTES_MAX, True)
    assert cut(b"a\n" + long[2:]) == ([b"a"], 2, False)


def test_a_chunk_has_a_bounded_number_of_lines() -> None:
    piece = cut(b"\n" * (LINES_MAX + 5))
    assert (len(piece.values), piece.size) == (LINES_MAX, LINES_MAX)


def test_lines_round_trip_through_records() -> None:
    err = LINE._replace(stream="stderr", continued=True)
    records = unpack(seal(pack_lines(err, [b"one", b"\xff\x00"], {"12.a.err": 77, "12.a.out": 5}), 40))
    assert [to_line(record) for record in records] == [
        err._replace(data=b"one", continued=False, offset=40),
        err._replace(data=b"\xff\x00", offset=41),
    ]
    assert decode_read(records[0]) == {}
    assert decode_read(records[1]) == {"12.a.err": 77, "12.a.out": 5}


def test_a_marker_round_trips_with_its_count() -> None:
    marker = LINE._replace(dropped=5000, data=text_of_drop(5000))
    (record,) = unpack(seal(pack_lines(marker, [marker.data], {}), 0))
    assert to_line(record) == marker._replace(offset=0)


def test_interleaved_line_parts_are_joined() -> None:
    err = LINE._replace(stream="stderr")
    parts = [
        LINE._replace(data=b"a", continued=True),
        err._replace(data=b"x"),
        LINE._replace(data=b"b", continued=True),
    ]
    end = LINE._replace(data=b"c")
    assert list(join_parts([*parts, end])) == [err._replace(data=b"x"), LINE._replace(data=b"abc")]
    assert list(join_parts(parts)) == [err._replace(data=b"x"), LINE._replace(data=b"ab")]


def test_a_marker_ends_the_line_it_interrupts() -> None:
    marker = LINE._replace(dropped=9, data=b"[9]")
    lines = [LINE._replace(data=b"a", continued=True), marker, LINE._replace(data=b"b")]
    assert list(join_parts(lines)) == [LINE._replace(data=b"a"), marker, LINE._replace(data=b"b")]


@given(
    st.lists(st.binary(max_size=200).map(lambda value: value.replace(b"\n", b"")), min_size=1, max_size=200),
    st.integers(0, 9000),
    st.sampled_from(["stdout", "stderr"]),
    st.booleans(),
)
def test_the_fast_path_returns_the_same_lines(values: list[bytes], size: int, stream: str, more: bool) -> None:
    values[len(values) // 2] = b"x" * size
    packed = pack_lines(Line("main/web#1", stream, 7.0, b"", more), values, {"1": 5})
    batch = seal(packed, 1000)
    assert lines_in(batch) == [to_line(record) for record in unpack(batch)]
    assert [line.data for line in lines_in(batch)] == values
