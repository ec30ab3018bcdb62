"""Selects the records of a rule with `labels`. Read next: `signals/labels.py`."""

from collections.abc import Container, Sequence
from math import inf

from headworks.connector_api.lists.device_lists import unpack
from headworks.model.alarms.rules import RuleSpec
from headworks.model.label_selectors import read_label
from headworks.signals.labels import RecordSelector, field_labels
from headworks.stage.alarms.frame_subjects import subject_of
from headworks.streams.log.record_batch import Record

UNMATCHED_S = 60.0


class LabelledKeys:
    """The labels that come from fields are not stored, so after a restart a record may leave them open."""

    def __init__(self, spec: RuleSpec) -> None:
        self._selector = RecordSelector(spec.labels, spec.listed_labels)
        listed = {name for row in unpack(spec.listed_labels) for name in row}
        self._fields = {read_label(text).name for text in spec.labels} - listed
        self._labels = ", ".join(spec.labels)
        self._warn_at: float | None = None
        self.warning = ""

    def excluded(self, records: Sequence[Record], tracked: Container[bytes], now: float) -> set[int]:
        """The indexes of the records that are not selected. `tracked` has the subjects with state."""
        indexes = {
            n for n, item in enumerate(records) if not self.selects(item, is_tracked=subject_of(item) in tracked)
        }
        self.count(len(records) - len(indexes), now)
        return indexes

    def count(self, selected: int, now: float) -> None:
        """Warn if records keep arriving but none has been selected, as with a misspelt label."""
        if selected or self._warn_at is None:
            self._warn_at = inf if selected else now + UNMATCHED_S
        self.warning = f"no device so far has the labels `{self._labels}`" if now >= self._warn_at else ""

    def selects(self, record: Record, *, is_tracked: bool) -> bool:
        """A key that the rule tracks stays selected until its labels are known to differ."""
        if record.value is None or self._selector.selects((record.key or b"").decode(errors="replace"), record.value):
            return True
        return is_tracked and bool(self._fields) and not field_labels(record.value, self._fields)
