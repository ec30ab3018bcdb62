"""The fast paths of charts give the results of the general ones."""

import random
from datetime import UTC
from functools import partial
from math import inf, nan

import pyarrow as pa
import pytest

from headworks.foundation.redact import MARK, Redactor
from headworks.historian.charts.archive_scan import _column
from headworks.historian.charts.arrow_extraction import extract_numbers
from headworks.historian.charts.extraction import extract
from headworks.historian.charts.request import Selection
from headworks.history.files.file_index import may_have_keys
from headworks.history.files.parquet_columns import TIME
from headworks.streams.log.record_batch import Record, compressed, pack, seal, search_keys, unpack


@pytest.mark.parametrize("options", [{}, {"by": "none"}, {"names": ("k9", "", "absent")}])
def test_the_numeric_fast_path_gives_the_same_points(options):
    pick = partial(random.Random(0).choices, k=600)
    rows = pa.record_batch(
        {
            "key": pick([None, *(f"k{n}" for n in range(70))]),
            "time": pa.array(pick(range(10**12, 10**12 + 50)), TIME),
            "a": pick([None, 1.5, -2.0, inf, nan]),
            "b": pick([None, 7, 2**53 + 1]),
            "quality": pick([None, "good", "bad"]),
        }
    )
    selection, redactor = Selection(("value.a", "value.b"), **options), Redactor(())
    expected = extract(partial(_column, rows, redactor), selection, UTC)
    actual = extract_numbers(pa.table(rows), selection, redactor)
    assert actual.series and repr(actual) == repr(expected._replace(series=dict(expected.series)))


@pytest.mark.parametrize("codec", ["none", "gzip"])
def test_searching_for_keys_finds_their_records(codec):
    chance = random.Random(1)
    keys = [b"%017d" % n for n in range(200)] + [b"x" * 150, None]  # the length 17 is encoded as a quotation mark
    values = [None, chance.randbytes(9000), *(b'{"peer":"%b"}' % key for key in keys[:99])]
    headers = [(), (("h", b"\xff"),)]
    records = [Record(*map(chance.choice, (keys, values, headers, range(10**7)))) for _ in range(9000)]
    batch = seal(compressed(pack(records), codec), 5)
    for selected_keys in ([records[0].key, records[-1].key], keys[:3], [keys[-2]], [b"absent"]):
        assert search_keys(batch, selected_keys) == [record for record in unpack(batch) if record.key in selected_keys]


@pytest.mark.parametrize(
    ("pattern", "is_read"),
    [
        ("b2", True),
        ("d5", True),
        ("b*", True),
        ("*9", True),
        ("[a-c]", True),
        (MARK, True),
        ("b1", False),
        ("e*", False),
    ],
)
def test_only_keys_outside_the_bounds_are_skipped(pattern, is_read):
    assert may_have_keys(("b2", "d5"), Selection(key=pattern).key_prefixes) == is_read
