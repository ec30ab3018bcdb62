"""Which fields each key has in the files of an archive."""

from collections.abc import Generator
from pathlib import Path
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.historian.search.contents import ArchiveContents
from headworks.history.files.parquet_columns import Columns
from headworks.history.files.series_keys import origin_of, record_key
from headworks.history.files.storage import DirectoryStorage
from headworks.model.cluster.origin import NODE_HEADER
from headworks.streams.log.record_batch import Record


def write(
    directory: Path, number: int, readings: list[tuple[Any, ...]], group_rows: int = 100, time_ms: int = 1000
) -> Path:
    """Each reading is a key, a value and optionally a node."""
    records = [
        Record(key.encode(), msgspec.json.encode(value), tuple((NODE_HEADER, name.encode()) for name in node), time_ms)
        for key, value, *node in readings
    ]
    path = directory / f"a-{number:09}.parquet"
    pq.write_table(Columns(pa.schema([])).table(records), path, row_group_size=group_rows)
    return path


def result_of(steps: Generator[None, None, Any]) -> Any:
    try:
        while True:
            next(steps)
    except StopIteration as done:
        return done.value


def signals(directory: Path, contents: ArchiveContents) -> set[tuple[str, ...]]:
    storage = DirectoryStorage(directory, "a")
    for file in contents.unread(storage.list_files()):
        list(contents.read(storage, file))
    by_series = result_of(contents.fields().by_series())
    return {
        tuple(filter(None, (origin_of(series), record_key(series), *field)))
        for series, fields in by_series.items()
        for field in fields.values()
    }


@pytest.mark.parametrize("group_rows", [1, 2, 100])
def test_a_key_has_only_its_own_fields(tmp_path: Path, group_rows: int) -> None:
    readings = [
        ("belt", {"running": True, "mode": "auto", "quality": "good"}),
        ("belt", {"drive": {"rpm": 5}}),
        ("oven", {"celsius": 20.5}),
        ("oven", {"celsius": None}),
        ("tag", {"value": 3, "unit": "bar"}),
    ]
    write(tmp_path, 1, readings, group_rows)
    assert signals(tmp_path, ArchiveContents(b"", per_node=False)) == {
        ("belt", "running", "boolean"),
        ("belt", "mode", "text"),
        ("belt", "drive.rpm", "number"),
        ("oven", "celsius", "number"),
        ("tag", "value", "number", "bar"),
    }


def test_nodes_stay_apart(tmp_path: Path) -> None:
    write(tmp_path, 1, [("tank", {"level": 1}, "north"), ("tank", {"flow": 2}, "south")])
    assert signals(tmp_path, ArchiveContents(b"", per_node=True)) == {
        ("north", "tank", "level", "number"),
        ("south", "tank", "flow", "number"),
    }


def test_the_cache_follows_rewritten_and_expired_files(tmp_path: Path) -> None:
    first = write(tmp_path, 1, [(f"old-{number}", {"x": 1}) for number in range(20)])
    write(tmp_path, 2, [("new", {"x": 1})])
    expected = signals(tmp_path, contents := ArchiveContents(b"damaged", per_node=False))
    contents = ArchiveContents(contents.encoded(), per_node=False)
    assert not contents.unread(DirectoryStorage(tmp_path, "a").list_files())
    assert signals(tmp_path, contents) == expected and len(expected) == 21
    first.unlink()
    write(tmp_path, 2, [("renamed", {"x": 1})])
    assert signals(tmp_path, contents) == {("renamed", "x", "number")}
    assert contents.fields().series == ["renamed"]


@pytest.mark.parametrize("group_rows", [1, 100])
def test_a_key_has_the_last_labels_of_its_rows(tmp_path: Path, group_rows: int) -> None:
    first = [("oven", {"c": 1, "line": 1, "hall": "A"}), ("oven", {"c": 1, "line": 2}), ("oven", {"c": 1})]
    write(tmp_path, 1, [*first, ("belt", {"c": 1, "line": 1}), ("fan", {"c": 1})], group_rows)
    write(tmp_path, 2, [("belt", {"c": 1, "line": 3.0})], time_ms=2000)
    write(tmp_path, 0, [("oven", {"c": 1, "line": 0})], time_ms=500)
    contents = ArchiveContents(b"", per_node=False, label_names=("line", "hall", "absent"))
    signals(tmp_path, contents)
    expected = {"oven": {"line": "2", "hall": "A"}, "belt": {"line": "3"}}
    assert contents.fields().labels == ArchiveContents(contents.encoded(), per_node=False).fields().labels == expected
