"""Downsampling equals a direct computation, however the records are ordered and split."""

import random
from collections import defaultdict
from datetime import UTC

import pytest

from headworks.historian.charts.downsampling import BUCKETS_MAX, Downsampler
from headworks.historian.charts.extraction import QUALITY, extract
from headworks.historian.charts.request import ChartRequest, Selection


@pytest.mark.parametrize("seed", range(8))
def test_each_interval_has_its_minimum_and_maximum(seed: int) -> None:
    generator, downsampler = random.Random(seed), Downsampler(ChartRequest().visible)
    times = [10**12 + generator.randrange(10 ** (5 + seed)) for _ in range(12_000)]
    rows = [
        (at, generator.choice("ab"), generator.choice([None, "n/a", generator.random()]))
        for at in (sorted(times) if seed % 2 else times)
    ]
    for start in range(0, len(rows), 700):
        columns = dict(zip(("timestamp", "key", "value"), zip(*rows[start : start + 700], strict=True), strict=True))
        downsampler.add(extract((columns | {QUALITY: ()}).__getitem__, Selection(("value",)), UTC))
    result, expected = downsampler.result(), defaultdict[tuple[str, float], list[float]](list)
    for at, key, value in rows:
        if isinstance(value, float):
            expected[key, (at - at % round(result["interval_s"] * 1000)) / 1000].append(value)
    actual = {
        (series["name"], at): (low, high)
        for series in result["series"]
        for at, low, high in series["buckets"]
        if low <= high
    }
    assert actual == {bucket: (min(values), max(values)) for bucket, values in expected.items()}
    assert result["count"] == len(rows)
    assert all(len(series["buckets"]) <= BUCKETS_MAX + 1 for series in result["series"])
