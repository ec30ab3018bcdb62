"""The request in which a process reports what changes every second, for all of its stages.

The rest of a stage's status is a state on its channel, which a new system process receives at once.
Read next: `stage/report_round.py` and `system/api/streaming/reports.py`.
"""

import msgspec

from headworks.model.signals.device_readings import DeviceReceipt
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import TargetState

PATH = "/v1/self/stage/reports"
BYTES_MAX = 8 << 20  # of the device updates in one request


class TargetCounts(msgspec.Struct, frozen=True):
    """The fields of a `TargetState` that change with every batch."""

    delivered: int
    counts: RecordCounts | None

    def applied_to(self, target: TargetState) -> TargetState:
        """The target with these counts."""
        return msgspec.structs.replace(target, delivered=self.delivered, counts=self.counts)


class StageReport(msgspec.Struct, frozen=True):
    """The news of one run, which only its own token can report. The body is a list of them, in MessagePack."""

    token: str
    targets: list[TargetCounts] = []
    devices: bytes = b""  # see `model/signals/device_readings.py`


class StageReceipt(msgspec.Struct, frozen=True):
    """The response has one for each report. A part that was not accepted is sent again."""

    has_counts: bool = False
    devices: DeviceReceipt | None = None
