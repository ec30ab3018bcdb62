"""Splits records into runs that are worth decoding by column.

A source commits many similar records at once, so a topic consists mostly of such runs even if several sources share it.

Read next: `decode_columns` in `typed_records.py`, which also verifies that a run has the same fields throughout.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby

from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

RUN_RECORDS_MIN = 8  # a shorter run is cheaper to read record by record
RUN_RECORDS_MAX = 500  # limits the cost of one irregular record


def runs_of(records: Sequence[Record]) -> Iterator[RecordColumns]:
    """All records in order, in runs whose members have equal headers."""
    whole, end = RecordColumns.of(records), 0
    for _, members in groupby(whole.headers):
        start, end = end, end + len(list(members))
        for first in range(start, end, RUN_RECORDS_MAX):
            yield whole[first : min(first + RUN_RECORDS_MAX, end)]
