"""Every command reports a topic that was corrupted while Headworks was down, and other topics keep working."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.client import Client
from support.cli import SLEEPER, Site, site, troubles
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

LINES = "".join(f"line {number} {'.' * 80}\n" for number in range(2000))


def overwrite(file: Path, old: bytes, new: bytes) -> int:
    """Corrupt the data and return its byte offset."""
    data = file.read_bytes()
    at = data.index(old)
    with file.open("r+b") as opened:
        opened.seek(at)
        opened.write(new)
    return at


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    """`a` is corrupt in its newest segment, and `old` in the middle, which startup does not check. `gone` lacks a file,
    `lost` has corrupt metadata, and `b` is intact.
    """
    with site() as test_site:
        test_site.up("topics: {a: {}, b: {}, old: {}, gone: {}, lost: {}}\n" + SLEEPER)
        for value in ("1", "2222", "3"):
            test_site.hw("topic", "produce", "a", value).good()
        for name in ("b", "gone", "lost"):
            test_site.hw("topic", "produce", name, "fine").good()
        for part in range(0, len(LINES), 20_000):
            test_site.hw("topic", "produce", "old", *LINES[part : part + 20_000].splitlines()).good()
        test_site.hw("topic", "reset", "readers", "b", "--to", "earliest", "--yes").good()
        test_site.hw("down").good()
        overwrite(segment(test_site, "__consumer_offsets"), b"readers", b"\xff" * 7)
        overwrite(segment(test_site, "a"), b"2222", b"2922")
        overwrite(segment(test_site, "old"), b"line 1000", b"\xff" * 8)
        overwrite(test_site.home / "metadata/lost.json", b"partitions", b"\xff")
        segment(test_site, "gone").unlink()
        yield test_site


def segment(place: Site, topic: str) -> Path:
    return min((place.home / f"data/{topic}-0").glob("*.log"), default=Path())


def test_doctor_reports_the_corrupt_file_the_offset_and_a_fix(here: Site) -> None:
    done = here.hw("doctor", "records")
    assert done.code == 1 and "of topic data" in done.out and "hw topic repair" in done.out
    findings = troubles(here, "records")
    assert len(findings) == 5
    for topic in ("a", "old", "__consumer_offsets"):
        assert any(str(segment(here, topic)) in finding and "at byte " in finding for finding in findings)
    assert any(
        "gone-0" in finding and "the file is missing" in finding and "offset 0" in finding for finding in findings
    )
    assert any("metadata/lost.json" in finding for finding in findings)


def test_all_corruption_is_reported_and_everything_else_works(here: Site) -> None:
    here.hw("up", "--wait").good()
    wait_for(lambda: "gone-0 is corrupt" in here.hw("status").out, "the broker's first look at its partitions")
    status = here.hw("status").out
    assert all(f"{location} is corrupt: " in status for location in ("a-0", "gone-0", "lost", "__consumer_offsets-0"))
    listed = {topic["name"]: topic for topic in here.hw("topic", "ls", "--json").good().json["topics"]}
    assert f"{segment(here, 'a')}: the record batch at byte " in listed["a"]["fault"]
    assert "the file is missing; it contained offset 0" in listed["gone"]["fault"]
    assert "lost.json is corrupt" in listed["lost"]["fault"]
    assert (listed["b"]["records"], listed["b"]["fault"]) == (1, "")
    assert not any(name.startswith("__") for name in listed)
    assert "offset 1 cannot be read" in here.hw("topic", "describe", "a").good().out
    for name in ("b", "a", "gone"):
        here.hw("topic", "produce", name, "more").good()
    assert here.hw("topic", "tail", "b", "--raw").out == "fine\nmore\n"
    assert here.hw("topic", "tail", "a", "--raw", "--from", "2").out == "3\nmore\n"
    refused = here.hw("topic", "tail", "a", "--raw", "--from", "earliest")
    assert (refused.code, refused.out) == (1, "1\n"), "what lies before it can be read"
    assert str(segment(here, "a")) in refused.err and "hw doctor records" in refused.err
    assert "lost.json" in here.hw("topic", "tail", "lost").err


def test_corrupt_records_are_neither_shown_nor_copied(here: Site, tmp_path: Path) -> None:
    here.hw("up", "--wait").good()
    shown = here.hw("topic", "tail", "old", "--from", "earliest", "--raw")
    assert shown.code == 1 and shown.out.startswith("line 0 ") and "\n" in shown.out
    copied = here.hw("topic", "export", "old", str(tmp_path / "copy"))
    for done in (shown, copied):
        assert "cannot read old-0 from offset " in done.err and str(segment(here, "old")) in done.err
    assert copied.code == 1 and not (tmp_path / "copy").exists()
    assert "line 1999" in here.hw("topic", "tail", "old", "-n", "1").good().out, "what lies behind it can be read"


def test_an_operator_can_discard_corrupt_records(here: Site) -> None:
    here.hw("up", "--wait").good()
    assert "nothing was changed" in here.hw("topic", "repair", "old").good().err
    assert here.hw("topic", "tail", "old", "--from", "earliest", "--raw").code == 1
    for name in ("old", "a", "gone", "__consumer_offsets"):
        assert f"repaired {name}" in here.hw("topic", "repair", name, "--yes").good().err
        assert f"{name} is intact" in here.hw("topic", "repair", name).good().err
    lines = here.hw("topic", "tail", "old", "--from", "earliest", "--raw").good().out.splitlines()
    assert len(lines) > 1000 and lines[-1].startswith("line 1999 ")
    wait_for(lambda: "-0 is corrupt" not in Client(here.home).platform()["topics_trouble"], "the broker's next look")
    (left,) = troubles(here, "records")
    assert "lost.json" in left
