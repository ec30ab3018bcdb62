"""A log search skips batches without the pattern's literal, and still finds exactly the matching lines."""

import random
import re
from contextlib import suppress
from itertools import product
from pathlib import Path

import pytest

from headworks.foundation.redact import Redactor
from headworks.host.output import reader
from headworks.host.output.files import directory_of
from headworks.host.output.levels import LevelPattern
from headworks.host.output.lines import Line, lines_in, pack_lines
from headworks.host.output.reader import LogQuery, read_logs, required_text
from headworks.streams.log.journal import Journal
from support.sizes import seeds

NAME = "main/pump"
LINE = Line(f"{NAME}#1", "stdout", 5.0, b"")
WORDS = (b"val", b"ve-17", b"valve-17", b"VALVE-17", b"val\x1b[1mve-17", b"pump", b"hunter2", *[b"idle"] * 8)
PATTERNS = (b"valve-17", rb"valve-\d+$", b"^val", b"pump", b"redacted", "d›idle".encode(), b"pump|idle")


@pytest.mark.parametrize(
    ("pattern", "literal"),
    [(b"Valve-17", b"valve-17"), (rb"^10\.0\.\d+ ok", b"10.0."), (b"colou?r", b"colo"), (rb"\x41b", b"")],
)
def test_required_literals_are_extracted_from_patterns(pattern: bytes, literal: bytes) -> None:
    assert required_text(re.compile(pattern)) == required_text(LevelPattern("info", re.compile(pattern))) == literal


@pytest.mark.filterwarnings("ignore::FutureWarning")
def test_every_match_contains_the_literal() -> None:
    texts = [bytes(text) for length in range(4) for text in product(b"aB.\\", repeat=length)]
    tokens = (b"a", b"B", b".", b"\\", b"*", b"?", b"+", b"|", b"{0}", b"[aB]", b"(a)")
    for parts in product(tokens, repeat=4):
        with suppress(re.error):
            pattern = re.compile(b"".join(parts))
            if literal := required_text(pattern):
                assert all(literal in text.lower() for text in filter(pattern.search, texts)), pattern


@pytest.mark.parametrize("seed", seeds(10))
def test_split_coloured_and_redacted_lines_are_found(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    with Journal.open(directory_of(tmp_path, NAME) / "log") as journal:
        for _ in range(300):
            first = LINE._replace(stream=rng.choice(("stdout", "stderr")), continued=rng.random() < 0.2)
            journal.append_packed(pack_lines(first, rng.choices(WORDS, k=rng.randint(1, 2)), {}), durable=False)
    everything = list(read_logs(tmp_path, [NAME]))
    for pattern, tail in product(PATTERNS, (None, 3, 1000)):
        query = LogQuery(grep=re.compile(pattern), tail=tail, redact=Redactor(["hunter2"]))
        assert list(read_logs(tmp_path, [NAME], query)) == list(filter(query.matches, everything))[-(tail or 0) :]


@pytest.mark.parametrize("tail", [None, 100])
def test_only_candidate_batches_are_unpacked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tail: int | None) -> None:
    with Journal.open(directory_of(tmp_path, NAME) / "log") as journal:
        for number in range(100):
            journal.append_packed(pack_lines(LINE, [b"one more", b"valve-%d" % number], {}), durable=False)
    unpacked = list[bytes]()
    monkeypatch.setattr(reader, "lines_in", lambda batch: unpacked.append(batch) or lines_in(batch))
    lines = read_logs(tmp_path, [NAME], LogQuery(grep=re.compile(b"valve-17"), tail=tail))
    assert [line.data for line in lines] == [b"valve-17"] and len(unpacked) == 1
