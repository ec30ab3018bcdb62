"""Text in place of a number is invalid for the results of a program, although no field has a type."""

import json

import pytest

from headworks.records.doubtful_readings import rating_of
from headworks.stage.transforms.program_results import Inheritance
from headworks.streams.log.record_batch import Record


def qualities(readings, batch_size):
    """Of the results of a program that writes 0 for a text. `readings` has keys and values."""
    inheritance, rated = Inheritance(), []
    records = [Record(key, json.dumps({"kw": kw}).encode(), (), at) for at, (key, kw) in enumerate(readings)]
    for start in range(0, len(records), batch_size):
        watts = [kw * 1000 if isinstance(kw, int) else 0 for _, kw in readings[start : start + batch_size]]
        batch = records[start : start + batch_size]
        results = [item._replace(value=b'{"watts":%d}' % own) for item, own in zip(batch, watts, strict=True)]
        rated += inheritance.of_batch(batch, results)
    return [rating_of(result).of(["watts"]) for result in rated]


@pytest.mark.parametrize("batch_size", [1, 2, 6])
@pytest.mark.parametrize("text", ["OVER", "unavailable"])
def test_text_in_a_numeric_field_invalidates_the_result(text, batch_size):
    readings = [(b"a", kw) for kw in (150, 150, text, text, text, 150)]
    assert qualities(readings, batch_size) == ["good", "good", "bad", "bad", "bad", "good"]


@pytest.mark.parametrize("batch_size", [1, 5])
def test_a_key_that_always_has_text_is_valid(batch_size):
    readings = [(b"mode", "auto"), (b"a", 150), (b"mode", "auto"), (b"a", "150"), (b"mode", "manual")]
    assert set(qualities(readings, batch_size)) == {"good"}
