"""Decides which notes, writes and alarm episodes belong on the trends of some devices. Pure.

A device keeps its key in the topics that stages derive from its own, so a note on `oven-3` in `readings` also appears
on its averages in `minutes`.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping

from headworks.model.alarms.episodes import Episode
from headworks.model.signals.catalog import DeviceRef
from headworks.model.signals.devices import split_device_id
from headworks.model.signals.notebook import TrendNote
from headworks.model.signals.writes import DeviceWrite
from headworks.model.stage.specs import SHARED, without_topic_options


class ShownDevices:
    """The devices of a chart.

    `lineage` returns a topic and those that it is derived from. `forwarded` has the shared topic that receives the
    records of a stage or a local topic, by the node and that name.
    """

    def __init__(
        self,
        devices: Iterable[DeviceRef],
        lineage: Callable[[str], Collection[str]],
        forwarded: Mapping[tuple[str, str], str],
    ) -> None:
        self._lineage, self._forwarded = lineage, forwarded
        self._by_key = defaultdict[str, list[DeviceRef]](list)
        self._topics, self._qualified = set[str](), set[tuple[str, str]]()
        for device in devices:
            self._by_key[device.key].append(device)
            self._topics.add(device.topic)
            self._qualified.add((device.node, device.key))

    def has_note(self, note: TrendNote) -> bool:
        """Whether a note names one of the devices."""
        return any(map(self._has, note.devices))

    def has_write(self, write: DeviceWrite) -> bool:
        """Whether a write may have changed one of the devices."""
        topic = self._forwarded.get((write.node, write.stage), "")
        return write.outcome != "refused" and self._has(DeviceRef(topic, write.device, write.node))

    def has_episode(self, episode: Episode) -> bool:
        """Whether it is a violation by one of the devices or their whole topic, or the failure of one of them."""
        if not episode.topic:
            stage, key = split_device_id(episode.about)
            return bool(key) and self._has(DeviceRef(self._forwarded.get((episode.node, stage), ""), key, episode.node))
        topic = self._forwarded.get((episode.node, episode.topic), episode.topic)
        topic = without_topic_options(topic).removeprefix(f"{SHARED}:")
        key = episode.key if episode.record_key is None else episode.record_key
        if not episode.key and not key:
            return topic in self._topics
        origin, _, rest = episode.key.partition("/")
        if (origin, rest) in self._qualified and episode.record_key in (None, rest):  # see `QUALIFIED_KEY_SQL`
            return self._has(DeviceRef(topic, rest, origin))
        if rest != key:
            origin = episode.node if (episode.node, episode.topic) in self._forwarded else ""
        return self._has(DeviceRef(topic, key, origin))

    def _has(self, other: DeviceRef) -> bool:
        return any(
            (not (device.node and other.node) or device.node == other.node) and self._are_related(device, other)
            for device in self._by_key.get(other.key, ())
        )

    def _are_related(self, first: DeviceRef, second: DeviceRef) -> bool:
        """The topic of a removed stage is unknown."""
        if second.topic in ("", first.topic):
            return True
        return not {*self._lineage(first.topic)}.isdisjoint(self._lineage(second.topic))
