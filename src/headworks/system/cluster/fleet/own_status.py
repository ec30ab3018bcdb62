"""The inputs of this node's check-ins (`check_ins.py`) that other components of the system process provide."""

from collections.abc import Callable
from dataclasses import dataclass, field

from headworks.core.alarms.episode_log import EpisodeLog
from headworks.core.alarms.episode_recording import EpisodeRecording
from headworks.core.alarms.late_alarms import LateAlarms
from headworks.model.stage.specs import TargetState

StageTargets = dict[str, list[TargetState]]


@dataclass
class OwnStatus:
    """Their owners set them when the system process starts."""

    stage_targets: Callable[[], StageTargets] = dict
    devices_digest: Callable[[], str] = str
    spans_revision: Callable[[], int] = int
    late_alarms: LateAlarms = field(default_factory=lambda: LateAlarms(EpisodeRecording(EpisodeLog()), lambda: None))
