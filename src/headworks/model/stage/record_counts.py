"""The outcome of each record that a stage receives. Pure. Read next: `stage/delivery.py`, which counts them."""

from operator import add
from typing import Literal

import msgspec
from msgspec.structs import astuple

Outcome = Literal["filtered", "unmatched", "late", "delivered_unmatched"]  # those that a transform reports
FINAL_OUTCOMES = ("delivered", "filtered", "unmatched", "late", "expired", "dead")


class RecordCounts(msgspec.Struct, frozen=True):
    """Input records by outcome. `received` is the sum of the `FINAL_OUTCOMES` and `pending`."""

    received: int = 0
    delivered: int = 0  # produced a result, or was evaluated by a rule
    filtered: int = 0
    unmatched: int = 0  # dropped by a join with a lookup
    late: int = 0
    dead: int = 0  # dead-lettered for another reason than being late
    pending: int = 0  # in open windows
    delivered_unmatched: int = 0  # those of `delivered` for which a left join found no row
    expired: int = 0  # not sent, because they were older than the target's `max_age`

    def __add__(self, other: RecordCounts) -> RecordCounts:
        return RecordCounts(*map(add, astuple(self), astuple(other)))
