"""A write to one field of a device, and its outcome. A write is a request: nothing queues, repeats or restores it."""

from typing import Literal

from msgspec import Struct

WRITE_S_MAX = 5.0  # from the request to the moment at which the value leaves for the device

type FieldValue = bool | int | float | str
# confirmed: read back. refused: nothing changed. accepted: not read back, or different. unknown: no response.
type WriteOutcome = Literal["confirmed", "refused", "accepted", "unknown"]


class FieldWrite(Struct, frozen=True):
    """A write that has been authorised, checked against its range and audited.

    Values are in the unit of the readings, and a float stands for its shortest decimal form. Nothing is sent after
    `deadline`, a time of this machine's `time.monotonic()`, or unless a fresh read returns `expect`.
    """

    device: str
    field: str
    value: FieldValue
    deadline: float
    expect: FieldValue | None = None
    confirm: bool = True


class WriteResult(Struct, frozen=True):
    """`reason` explains every outcome but `confirmed`. `before` and `after` are the values that were read, if any."""

    outcome: WriteOutcome
    reason: str = ""
    before: FieldValue | None = None
    after: FieldValue | None = None
