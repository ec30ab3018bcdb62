"""A write to one field of a device, and its outcome. A write is a request: nothing queues, repeats or restores it."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

WRITE_S_MAX = 5.0  # from the request to the moment at which the value leaves for the device
OUTCOME_S_MAX = 15.0  # the wait for a stage, which also reads the value back
DAY_S = 86_400.0
PER_DAY, PER_DAY_MAX = 100, 10_000
NAME_CHARS_MAX, NOTE_CHARS_MAX = 250, 500
RESULT_PATH = "/v1/self/writes"

type Name = Annotated[str, Meta(min_length=1, max_length=NAME_CHARS_MAX)]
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


class WritableField(Struct, frozen=True):
    """An entry of `writable:`. It permits the numbers from `min` to `max`, and `values`."""

    min: int | float | None = None
    max: int | float | None = None
    values: tuple[FieldValue, ...] = ()
    confirm: bool = True
    per_day: int = PER_DAY


class WriteRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/writes. Nothing is sent after `not_after`, a Unix time on the clock of the receiving node.

    `node` is needed for a device of another node, and `stage` if several stages can write the field.
    """

    device: Name
    field: Name
    value: FieldValue
    expect: FieldValue | None = None
    note: Annotated[str, Meta(max_length=NOTE_CHARS_MAX)] = ""
    stage: Annotated[str, Meta(max_length=NAME_CHARS_MAX)] = ""
    node: Annotated[str, Meta(max_length=NAME_CHARS_MAX)] = ""
    not_after: float | None = None


class DeviceWrite(Struct, frozen=True):
    """A write as the audit has it. `node` is empty for a device of the node that reports it."""

    id: str
    at: float
    by: str
    device: str
    field: str
    value: FieldValue
    outcome: WriteOutcome = "unknown"
    reason: str = ""
    before: FieldValue | None = None
    after: FieldValue | None = None
    unit: str = ""
    note: str = ""
    stage: str = ""
    node: str = ""

    def describe(self) -> str:
        """Such as `level: 0.8 → 1.2 m`."""
        before = "" if self.before is None else f"{value_text(self.before)} → "
        return f"{self.field}: {before}{value_text(self.value)} {self.unit}".rstrip()


class StageWrite(Struct, frozen=True):
    """The message that carries a write to its stage. `deadline` is a time of `time_since_boot_s()`."""

    id: str
    device: str
    field: str
    value: FieldValue
    expect: FieldValue | None
    confirm: bool
    deadline: float


def value_text(value: FieldValue) -> str:
    """A value as a user would type it."""
    return str(value).lower() if isinstance(value, bool) else str(value)
