"""Follows the sessions of Sparkplug nodes, and turns their messages into records. Pure.

A birth declares the names, aliases, types and values of a node or a device. Each value then holds until it changes or
a death ends it, so whatever may hide a change must end or doubt the values: a gap in the sequence numbers, a message
that cannot be decoded, or a lost connection. An alias is used only within the birth that has declared it. A message
with a value that cannot be attributed is also a dead letter.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from math import inf
from typing import Literal, NamedTuple

from headworks.connectors.mqtt.declaration import SPARKPLUG_ROOT
from headworks.connectors.mqtt.runtime.sparkplug.messages import Malformed
from headworks.connectors.mqtt.runtime.sparkplug.ordering import NUMBERS, NodeMessage, ReorderBuffer
from headworks.connectors.mqtt.runtime.sparkplug.payloads import (
    Leaf,
    Metric,
    Payload,
    Value,
    decode_payload,
    needs_type,
    value_of,
)
from headworks.connectors.mqtt.runtime.sparkplug.signals import (
    GOOD,
    NULL,
    SEQUENCE_GAP,
    Sample,
    Signal,
    status_of,
)
from headworks.foundation.sizes import first_few
from headworks.model.signals.device_readings import DeviceFault
from headworks.model.signals.device_values import example
from headworks.records.event_order import RETAINED
from headworks.stage.live_source import MALFORMED, malformed
from headworks.stage.signals.clock_offsets import ClockOffsets
from headworks.stage.signals.late_records import LateSeries
from headworks.stage.signals.sender_clock import JITTER_MS_MAX, SenderClock
from headworks.streams.log.record_batch import Record

SIGNALS_MAX, DEVICES_MAX = 100_000, 10_000  # of one stage; nodes count as devices
NAME_BYTES_MAX, PATH_BYTES_MAX, UNIT_CHARS_MAX = 500, 400, 50
DEVICE_BIRTH_MS = 10_000  # after the birth of its node, in which a device's values may be repeated
FORGOTTEN_MS = 7 * 86_400_000  # after which a device that is not alive counts as removed
_CLOCK_MS_MAX = 10**14  # in the year 5138
_LEVELS = {"NBIRTH": 4, "NDATA": 4, "NDEATH": 4, "DBIRTH": 5, "DDATA": 5, "DDEATH": 5}  # of the topics
_CONTROLS = ("Node Control/", "Device Control/")
_SESSION_METRIC = "bdSeq"
_DEAD, _NO_BIRTH, _REMOVED = "BadDeath", "BadNoBirth", "BadRemoved"
_OVERTAKEN = "it has arrived after a later birth or death"


class EarlierBirth(NamedTuple):
    """The declarations of a device when its node was born again. They explain its delayed messages."""

    certified_ms: int
    aliases: dict[int, str]
    types_and_units: dict[str, tuple[int, str]]  # by signal
    has_gap: bool


@dataclass
class Device:
    """A node or a device. An `awaited` one has been alive before the latest birth of its node."""

    path: str
    since_ms: int  # the start of its state
    state: Literal["unborn", "alive", "awaited", "dead"] = "unborn"
    signals: dict[str, Signal] = field(default_factory=dict)
    members: dict[str, list[Signal]] = field(default_factory=dict)  # those of each template and dataset
    aliases: dict[int, str] = field(default_factory=dict)  # empty if two metrics share it
    failed: dict[str, str] = field(default_factory=dict)  # the statuses of the signals that it has rated bad
    needs_birth: bool = False  # it has sent a value that its birth does not explain
    certified_ms: int = 0  # the timestamp of its last birth or death certificate, on the node's clock
    earlier_birth: EarlierBirth | None = None  # None unless it was alive at the latest birth of its node


@dataclass
class Node:
    """`devices` includes the node itself."""

    path: str
    order: ReorderBuffer
    devices: dict[str, Device] = field(default_factory=dict)
    session: int | None = None  # the `bdSeq` of its birth
    replaced_session: int | None = None  # an earlier one whose will is outstanding
    sequence: int | None = None
    has_gap: bool = False
    birth_doubt: str = ""  # the reason why its births no longer count
    is_replaying: bool = False  # the message that is being applied is a late one
    heard_ms: int = 0  # its last message
    clock: SenderClock = field(default_factory=SenderClock)
    presumed_dead_ms: int = 0  # the arrival of a will of an unknown session, if no message has followed
    suspended: list[tuple[Signal, Value, str]] = field(default_factory=list)  # the values and statuses before it

    def end_session(self) -> None:
        self.session = self.replaced_session = self.sequence = None
        self.has_gap, self.presumed_dead_ms, self.suspended = False, 0, []
        self.birth_doubt = ""

    @property
    def is_dead(self) -> bool:
        return bool(self.presumed_dead_ms) or self.devices[self.path].state == "dead"

    @property
    def needs_birth(self) -> bool:
        """A dead node does too. Any will may be that of an earlier connection, as some nodes reuse their `bdSeq`."""
        is_unknown = self.is_dead or self.has_gap or self.devices[self.path].state == "unborn"
        return is_unknown or any(item.needs_birth for item in self.devices.values())


class Network:
    """Times are Unix milliseconds on this machine's clock. `known` is the `inventory` of an earlier run."""

    def __init__(self, known: Mapping[str, int] | None = None, now_ms: int = 0, *, reorder_ms: int = 0) -> None:
        self._reorder_ms = reorder_ms
        self.held_count = 0  # the messages that wait for earlier ones
        self.nodes = dict[str, Node]()
        self.clocks = ClockOffsets(None)
        self._late_series = LateSeries()
        self._unsettled = dict[str, Signal]()  # by key, those with replacements
        self.incidents = dict[str, str]()  # by node, until they are reported
        self._signal_count = self._device_count = 0
        for path, since_ms in (known or {}).items():
            self._find(path, since_ms or now_ms)

    @property
    def inventory(self) -> dict[str, int]:
        """By path, the time since which a node or device is not alive, or 0."""
        return {item.path: 0 if item.state == "alive" else item.since_ms for item in self._devices()}

    @property
    def is_holding(self) -> bool:
        """Whether `release` may have records."""
        return bool(self.held_count or self._unsettled)

    def receive(self, message: Record) -> list[Record]:
        """The records of an MQTT message. Commands, and the states of other hosts, have none."""
        levels = (message.key or b"").decode(errors="replace").split("/")
        kind = levels[2] if len(levels) > 2 else ""
        if levels[0] == SPARKPLUG_ROOT and (kind in ("NCMD", "DCMD") or levels[1:2] == ["STATE"]):
            return []
        if levels[0] != SPARKPLUG_ROOT or _LEVELS.get(kind) != len(levels) or len(message.key or b"") > PATH_BYTES_MAX:
            return [malformed(message, "the topic is not one of Sparkplug B")]
        try:
            node, device = self._find("/".join([levels[1], *levels[3:]]), message.timestamp_ms)
        except Malformed as error:
            return [_dead_letter(message, [str(error)])]
        if RETAINED in message.headers:
            return [_dead_letter(message, ["the broker has retained it, so it may be outdated"])]
        held_before = len(node.order.held)
        return self._apply_all(node, node.order.add(_decoded(message, kind, device.path)), held_before)

    def release(self) -> list[Record]:
        """Stop waiting for missing messages and delayed samples."""
        records = list[Record]()
        for node in self.nodes.values():
            held_before = len(node.order.held)
            records += self._apply_all(node, node.order.end_session(), held_before)
        return records + self._settle(inf)

    def disconnect(self, at_ms: int) -> list[Record]:
        """The connection has ended, and births may be missed."""
        held = self.release()
        for node in self.nodes.values():
            node.end_session()
        alive = [device for device in self._devices() if device.state != "dead"]
        return held + [record for device in alive for record in self._end(device, "unborn", "BadNotConnected", at_ms)]

    def expire(self, now_ms: int) -> list[Record]:
        """End the waits for missing messages and births, and forget the devices that have long been gone."""
        records = list[Record]()
        for node in list(self.nodes.values()):
            if held_before := len(node.order.held):
                records += self._apply_all(node, node.order.expire(now_ms), held_before)
            if node.order.held:
                continue
            if node.presumed_dead_ms and now_ms - node.presumed_dead_ms > FORGOTTEN_MS:
                records += self._end_node(node, None, node.presumed_dead_ms)
            for device in list(node.devices.values()):
                if device.state == "awaited" and now_ms - device.since_ms > DEVICE_BIRTH_MS:
                    records += self._end(device, "unborn", _NO_BIRTH, device.since_ms)
                is_last = device.path != node.path or len(node.devices) == 1
                is_gone = device.state != "alive" and now_ms - device.since_ms > FORGOTTEN_MS
                if is_last and is_gone and not any(signal.is_valid for signal in device.signals.values()):
                    self._signal_count -= len(node.devices.pop(device.path).signals)
                    self._device_count -= 1
            if not node.devices:
                del self.nodes[node.path]
        return records + self._settle(now_ms)

    def faults(self, remedy: str) -> dict[str, DeviceFault]:
        """By path. While a node has failed, its devices raise no new alerts."""
        faults = dict[str, DeviceFault]()
        for node in self.nodes.values():
            has_node_failed = node.has_gap or bool(node.presumed_dead_ms) or node.devices[node.path].state != "alive"
            for device in node.devices.values():
                is_own = device.path == node.path or not has_node_failed
                if device.state == "dead":
                    reason = "a death certificate has ended its session"
                    faults[device.path] = DeviceFault(reason, is_unreachable=True, is_confirmed=is_own)
                elif node.presumed_dead_ms:
                    reason = "it has sent nothing since a death certificate whose `bdSeq` does not match its birth"
                    faults[device.path] = DeviceFault(reason, is_unreachable=True, is_confirmed=is_own)
                elif reason := _problem(node, device, remedy):
                    faults[device.path] = DeviceFault(reason, is_confirmed=is_own and device.state != "awaited")
        return faults

    def _settle(self, now_ms: float) -> list[Record]:
        records = [record for signal in self._unsettled.values() for record in signal.take_replacements(now_ms)]
        self._unsettled = {key: signal for key, signal in self._unsettled.items() if signal.replacements}
        return records

    def _devices(self) -> Iterator[Device]:
        return (device for node in self.nodes.values() for device in node.devices.values())

    def _find(self, path: str, now_ms: int) -> tuple[Node, Device]:
        node_path = _node_path(path)
        node = self.nodes.get(node_path) or Node(node_path, ReorderBuffer(self._reorder_ms))
        missing = [name for name in dict.fromkeys((node_path, path)) if name not in node.devices]
        if self._device_count + len(missing) > DEVICES_MAX:
            raise Malformed(f"the stage has more than {DEVICES_MAX:,} nodes and devices")
        self._device_count += len(missing)
        node.devices.update((name, Device(name, now_ms)) for name in missing)
        self.nodes[node_path] = node
        return node, node.devices[path]

    def _apply_all(self, node: Node, messages: list[NodeMessage], held_before: int) -> list[Record]:
        self.held_count += len(node.order.held) - held_before
        records = list[Record]()
        for received, kind, path, payload, problem, is_late, precedes_birth in messages:
            problems, arrival_ms = [problem] if problem else [], received.timestamp_ms
            node.is_replaying = is_late
            if payload is None and kind != "NDEATH":
                doubt = "a birth certificate cannot be decoded" if kind.endswith("BIRTH") else ""
                records += self._miss(node, arrival_ms, doubt)
            elif payload and precedes_birth:
                records += _apply_earlier(kind, node, node.devices[path], payload, arrival_ms, problems=problems)
            elif payload and is_late:
                records += self._apply_late(kind, node.devices[path], payload, arrival_ms, problems)
            else:
                records += self._apply(kind, node.devices[path], payload or Payload(None, []), arrival_ms, problems)
            if not is_late:
                node.heard_ms = arrival_ms
            if problems:
                records.append(_dead_letter(received, problems))
        return records

    # --- sessions

    def _apply(self, kind: str, device: Device, payload: Payload, now_ms: int, problems: list[str]) -> list[Record]:
        node = self.nodes[_node_path(device.path)]
        if kind == "NDEATH":
            return self._end_node(node, _session_of(payload), now_ms)
        if kind == "NBIRTH":
            self._begin_node(node, payload, now_ms)
            records = list[Record]()
        else:
            records = _revived(node, now_ms) + self._follow_sequence(node, payload.sequence, now_ms)
        shows_clock = kind == "NBIRTH" or not payload.has_history
        node.clock.observe(payload.time_ms if shows_clock else None, now_ms, is_birth=kind == "NBIRTH")
        if shows_clock and payload.time_ms:
            self.clocks.observe(node.path, _printable(payload.time_ms), now_ms)
        if step_s := round(node.clock.backdated_ms / 1000):
            self.incidents[node.path] = (
                f"the clock of {example(node.path)} seems to have been set back by {step_s} s, so its latest changes "
                "were stored that much too early; further times are corrected"
            )
        return records + self._apply_content(kind, device, payload, now_ms, problems)

    def _apply_late(
        self, kind: str, device: Device, payload: Payload, now_ms: int, problems: list[str]
    ) -> list[Record]:
        """It measures neither the sequence nor the clock."""
        node, sent_ms = self.nodes[_node_path(device.path)], payload.time_ms or 0
        if sent_ms < device.certified_ms or node.birth_doubt or node.presumed_dead_ms:
            problems.append(_OVERTAKEN)
            return []
        node.clock.sent_ms = min(node.clock.translate(sent_ms), now_ms)
        return self._apply_content(kind, device, payload, now_ms, problems)

    def _apply_content(
        self, kind: str, device: Device, payload: Payload, now_ms: int, problems: list[str]
    ) -> list[Record]:
        node, records = self.nodes[_node_path(device.path)], list[Record]()
        if not kind.endswith("DATA"):
            device.certified_ms = payload.time_ms or 0
        if kind == "DDEATH":
            return self._end(device, "dead", _DEAD, now_ms)
        if kind.endswith("BIRTH"):
            return self._birth(node, device, payload.metrics, now_ms, problems)
        if device.state in ("dead", "awaited"):
            records += self._end(device, "unborn", _NO_BIRTH, now_ms)
        for metric in payload.metrics:
            records += self._data(node, device, metric, now_ms, problems)
        return records

    def _begin_node(self, node: Node, payload: Payload, now_ms: int) -> None:
        session = _session_of(payload)
        replaced = node.replaced_session if session == node.session else node.session
        for device in node.devices.values():
            device.earlier_birth = _declarations(node, device) if device.state == "alive" else None
        node.end_session()
        node.session, node.replaced_session, node.sequence = session, replaced, payload.sequence or 0
        for device in node.devices.values():
            device.aliases, device.needs_birth = {}, False
            if device.state == "alive" or any(signal.is_valid for signal in device.signals.values()):
                device.state, device.since_ms = "awaited", now_ms

    def _end_node(self, node: Node, session: int | None, now_ms: int) -> list[Record]:
        """A broker may publish the will of a node's previous connection after the birth on its next one.

        The will of an unknown session may be such a one too. But some nodes never match their wills to their births.
        """
        if None not in (session, node.session) and session != node.session:
            if session != node.replaced_session:
                return _presumed_dead(node, now_ms)
            node.replaced_session = None
            return []
        node.end_session()
        return [record for device in node.devices.values() for record in self._end(device, "dead", _DEAD, now_ms)]

    def _follow_sequence(self, node: Node, sequence: int | None, now_ms: int) -> list[Record]:
        """Note a message's sequence number, and return the records that mark a gap before it, if there is one."""
        previous = node.sequence
        node.sequence = sequence
        node_device = node.devices[node.path]
        if node_device.state == "dead":  # it sends messages again
            node_device.state = "unborn"
        if previous is None or sequence == (previous + 1) % NUMBERS:
            return []
        # A birth usually has the number 0. If the gap may include that number, the aliases may have changed.
        doubt = ""
        if sequence is None:
            doubt = "a message has no sequence number"
        elif sequence == previous:
            doubt = f"it has sent two different messages with the sequence number {sequence}"
        elif 0 < sequence < previous:
            doubt = f"its sequence number has gone from {previous} to {sequence} without a birth"
        return self._miss(node, now_ms, doubt)

    def _miss(self, node: Node, now_ms: int, birth_doubt: str) -> list[Record]:
        """A lost change may have followed the last message at once."""
        node.has_gap, node.suspended = True, []
        lost_ms = min(now_ms, node.heard_ms + 1)
        if birth_doubt:
            node.birth_doubt = birth_doubt
            alive = [device for device in node.devices.values() if device.state != "dead"]
            return [record for device in alive for record in self._end(device, "unborn", _NO_BIRTH, lost_ms)]
        signals = (signal for device in node.devices.values() for signal in device.signals.values())
        return [item.changed(item.value, SEQUENCE_GAP, lost_ms, now_ms) for item in signals if item.status == GOOD]

    def _end(self, device: Device, state: Literal["unborn", "dead"], status: str, at_ms: int) -> list[Record]:
        node = self.nodes[_node_path(device.path)]
        node.suspended = [entry for entry in node.suspended if entry[0].device != device.path]
        if device.state != state:
            device.state, device.since_ms = state, at_ms
        device.aliases, device.failed, device.needs_birth = {}, {}, False
        for signal in device.signals.values():
            signal.data_type = 0
        return _ended(device.signals.values(), status, at_ms)

    # --- metrics

    def _birth(
        self, node: Node, device: Device, metrics: list[Metric], now_ms: int, problems: list[str]
    ) -> list[Record]:
        device.state, device.since_ms = "alive", now_ms
        device.aliases, device.failed, device.needs_birth = {}, {}, False
        for signal in device.signals.values():
            signal.data_type = 0
        records, current = list[Record](), set[str]()
        for metric in metrics:
            if not metric.name:
                problems.append("a metric of the birth has no name")
                continue
            if metric.alias is not None and device.aliases.setdefault(metric.alias, metric.name) != metric.name:
                device.aliases[metric.alias] = ""
            current.update(metric.name + leaf.path for leaf in metric.leaves if not leaf.is_historical)
            records += self._readings(node, device, metric, now_ms, problems, is_birth=True)
        removed = [signal for name, signal in device.signals.items() if name not in current]
        return records + _ended(removed, _REMOVED, now_ms)

    def _data(self, node: Node, device: Device, metric: Metric, now_ms: int, problems: list[str]) -> list[Record]:
        name = metric.name or (device.aliases.get(metric.alias, "") if metric.alias is not None else "")
        device.needs_birth |= device.state != "alive"
        if not name:
            problems.append(f"no birth has declared a unique alias {metric.alias}")
            device.needs_birth = True
            return []
        records = self._readings(node, device, metric._replace(name=name), now_ms, problems, is_birth=False)
        if prefixes := tuple(f"{name}{path}." for path in metric.replaced):
            current = {name + leaf.path for leaf in metric.leaves}
            below = (item for item in device.members.get(name, ()) if item.name.startswith(prefixes))
            records += _ended((item for item in below if item.name not in current), _REMOVED, now_ms)
        return records

    def _readings(
        self, node: Node, device: Device, metric: Metric, now_ms: int, problems: list[str], *, is_birth: bool
    ) -> list[Record]:
        records = list[Record]()
        if _is_control(metric.name):
            return records
        for leaf in metric.leaves:
            name = metric.name + leaf.path
            try:
                signal = device.signals.get(name) or self._add_signal(device, metric.name, leaf.path)
                records += self._reading(node, device, signal, leaf, now_ms, is_birth=is_birth)
            except Malformed as error:
                problems.append(f"{name[:100]!a} ({error})")
                if name in device.signals and not leaf.is_historical:
                    records += _ended([device.signals[name]], "BadDecodingError", now_ms)
        return records

    def _add_signal(self, device: Device, metric_name: str, path: str) -> Signal:
        name = metric_name + path
        if len(name.encode()) > NAME_BYTES_MAX:
            raise Malformed(f"the name has more than {NAME_BYTES_MAX} bytes")
        if self._signal_count >= SIGNALS_MAX:
            raise Malformed(f"the stage has more than {SIGNALS_MAX:,} metrics")
        self._signal_count += 1
        device.signals[name] = Signal(device.path, name)
        if path:
            device.members.setdefault(metric_name, []).append(device.signals[name])
        return device.signals[name]

    def _reading(
        self, node: Node, device: Device, signal: Signal, leaf: Leaf, now_ms: int, *, is_birth: bool
    ) -> list[Record]:
        signal.data_type = leaf.data_type or signal.data_type
        signal.unit = leaf.unit[:UNIT_CHARS_MAX] or ("" if is_birth else signal.unit)
        if not signal.data_type and needs_type(leaf.raw):
            device.needs_birth = True
            raise Malformed("no birth has declared its type")
        sample = _sample(leaf, signal.data_type, now_ms, has_gap=node.has_gap)
        if leaf.is_historical:
            records = signal.historical(sample, node.clock)
        elif is_birth:
            records = [signal.born(sample, node.clock)]
        else:
            records = self._change(node, signal, sample)
        if signal.status == sample.status:
            device.failed.pop(signal.name, None)
            if sample.status.startswith("Bad") and sample.status != NULL:
                device.failed[signal.name] = sample.status
        return records

    def _change(self, node: Node, signal: Signal, sample: Sample) -> list[Record]:
        """A sample without a usable timestamp has the time of its message."""
        if signal.is_repeat(sample):
            return []
        sent_ms, own_ms = node.clock.sent_ms, signal.own_time(sample, node.clock)
        time_ms = sent_ms if own_ms is None else own_ms
        stamped_ms = node.clock.translate(sample.source_ms) if sample.source_ms else sent_ms
        is_misdated = abs(time_ms - stamped_ms) > JITTER_MS_MAX
        if self.clocks.is_news(stamped_ms, sent_ms):
            is_misdated |= self.clocks.observe(signal.key, _printable(stamped_ms), sent_ms)
        follows = not node.is_replaying if own_ms is None else signal.is_followed_by(sample)
        if not follows and time_ms < signal.time_ms:
            if not self._late_series.is_set_back(signal.record_of(sample, time_ms), signal.time_ms, sent_ms):
                return [signal.earlier(sample, time_ms, is_misdated=is_misdated)]
            is_misdated = True
        if self._late_series:
            self._late_series.end(signal.key.encode())
        if own_ms is None:
            time_ms = max(time_ms, signal.time_ms)
        else:
            signal.taken_ms, signal.sent_ms = own_ms, sent_ms
        record = signal.current(sample, time_ms, is_misdated=is_misdated)
        if signal.replacements:
            self._unsettled[signal.key] = signal
        return [record]


def _decoded(received: Record, kind: str, path: str) -> NodeMessage:
    if reason := dict(received.headers).get(MALFORMED):
        return NodeMessage(received, kind, path, None, reason.decode())
    try:
        return NodeMessage(received, kind, path, decode_payload(received.value or b""))
    except Malformed as error:
        return NodeMessage(received, kind, path, None, str(error))


def _dead_letter(received: Record, problems: list[str]) -> Record:
    return malformed(received, f"cannot use this Sparkplug message: {first_few(problems)}")


def _is_control(name: str) -> bool:
    return name == _SESSION_METRIC or name.startswith(_CONTROLS)


def _declarations(node: Node, device: Device) -> EarlierBirth:
    types_and_units = {name: (signal.data_type, signal.unit) for name, signal in device.signals.items()}
    return EarlierBirth(device.certified_ms, device.aliases, types_and_units, node.has_gap)


def _apply_earlier(
    kind: str, node: Node, device: Device, payload: Payload, now_ms: int, *, problems: list[str]
) -> list[Record]:
    """A message of the previous session only adds to the history."""
    if not kind.endswith("DATA"):
        device.earlier_birth = None
    birth, stamp_ms = device.earlier_birth, payload.time_ms or 0
    if birth is None or stamp_ms < birth.certified_ms:
        problems.append(_OVERTAKEN)
        return []
    records = list[Record]()
    for metric in payload.metrics:
        name = metric.name or (birth.aliases.get(metric.alias, "") if metric.alias is not None else "")
        if _is_control(name):
            continue
        for leaf in metric.leaves:
            signal = device.signals.get(name + leaf.path)
            data_type, unit = birth.types_and_units.get(name + leaf.path, (0, None))
            if signal is None or unit != signal.unit or (not data_type and needs_type(leaf.raw)):
                problems.append(_OVERTAKEN)
                continue
            sent_ms = min(node.clock.translate(stamp_ms), now_ms if device.state == "awaited" else signal.time_ms)
            try:
                sample = _sample(leaf, leaf.data_type or data_type, now_ms, has_gap=birth.has_gap)
                records += signal.historical(sample, replace(node.clock, sent_ms=sent_ms))
            except Malformed as error:
                problems.append(f"{signal.name[:100]!a} ({error})")
    return records


def _sample(leaf: Leaf, data_type: int, now_ms: int, *, has_gap: bool) -> Sample:
    value = value_of(leaf.raw, data_type)
    status = status_of(leaf, value)
    return Sample(value, SEQUENCE_GAP if has_gap and status == GOOD else status, leaf.time_ms or 0, now_ms)


def _presumed_dead(node: Node, now_ms: int) -> list[Record]:
    """End the values, but keep the session."""
    signals = [signal for device in node.devices.values() for signal in device.signals.values() if signal.is_valid]
    node.presumed_dead_ms = now_ms
    node.suspended += [(signal, signal.value, signal.status) for signal in signals]
    return _ended(signals, _DEAD, now_ms)


def _revived(node: Node, now_ms: int) -> list[Record]:
    """The node has sent a message, so the will was a stale one, and its values have been valid all along."""
    if not node.presumed_dead_ms:
        return []
    records = [signal.changed(value, status, signal.time_ms, now_ms) for signal, value, status in node.suspended]
    node.presumed_dead_ms, node.suspended = 0, []
    return records


def _printable(time_ms: int) -> int:
    """A timestamp has 64 bits, but the warning about its clock must show it as a date."""
    return min(max(0, time_ms), _CLOCK_MS_MAX)


def _node_path(path: str) -> str:
    return "/".join(path.split("/")[:2])


def _session_of(payload: Payload) -> int | None:
    leaves = (leaf for metric in payload.metrics if metric.name == _SESSION_METRIC for leaf in metric.leaves)
    return next((leaf.raw for leaf in leaves if isinstance(leaf.raw, int)), None)


def _ended(signals: Iterable[Signal], status: str, at_ms: int) -> list[Record]:
    return [signal.changed(None, status, at_ms, at_ms) for signal in signals if signal.is_valid]


def _problem(node: Node, device: Device, remedy: str) -> str:
    if device.state != "alive" and node.birth_doubt:
        return f"{node.birth_doubt}, so its aliases may have changed and it needs a new birth{remedy}"
    if device.state != "alive":
        return f"its birth certificate has not arrived{remedy}"
    if node.has_gap:
        return f"messages were lost, so its values are uncertain until its next birth{remedy}"
    if device.needs_birth:
        return f"it sends metrics that its birth has not declared{remedy}"
    failed = [f"{name} ({status})" for name, status in device.failed.items()]
    return f"no value for {first_few(failed)}" if failed else ""
