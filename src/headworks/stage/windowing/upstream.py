"""Waits until the stages upstream of a topic have passed on everything that had entered their chains.

Stages between topics of one cluster take no part in this: their committed offsets are compared with the end offsets of
their sources, from the start of the chain downwards. Other stages are asked (`barrier_messages.py`).

Each wait is a generator that yields the group it is waiting for, so the caller keeps reading meanwhile. It returns the
event time up to which the topic is complete, which is infinite unless an upstream stage has open windows.
"""

import logging
import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import suppress
from math import inf

from headworks.connector_api.claims import TAG
from headworks.connector_api.registry import parse_address
from headworks.errors import Denied, NotFound
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import SHARED, UPSTREAM_TIMEOUT_S, is_of_other_topic, target_of_group
from headworks.stage.kafka import notes
from headworks.stage.kafka.chain_state import ChainState, Wiring
from headworks.stage.route import Route
from headworks.stage.windowing.barrier_messages import Mailbox, Request
from headworks.stage.windowing.configured_stages import ConfiguredStages
from headworks.stage.windowing.windows import split_mark
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.interface import HIGH_WATERMARK, START, KafkaClient
from headworks.streams.declared_readers import BARRIER_REPLY, RELEASE_JOURNAL

INPUT_GAP_S_MAX = 60.0  # a longer pause of all input counts as this much, so a common outage makes no writer idle
Wait = Generator[str, None, float]
log = logging.getLogger("headworks")


def complete_until(committed: Mapping[int, Position], ends: Mapping[int, int]) -> float | None:
    """The event time up to which a stage has processed the records before `ends`; None while that is unknown."""
    bound_ms = inf
    for partition, end in ends.items():
        if (position := committed.get(partition)) is None:
            return None
        if position.offset < end:
            if (mark := split_mark(position)[1]) is None:
                return None
            bound_ms = min(bound_ms, mark.closed_ms)
    return bound_ms


class Upstream:
    """The stages that write to the topics of one cluster.

    `configured` is None for a cluster of another platform, whose stages are discovered by their groups. An unresponsive
    stage is skipped after `timeout_s` of input from other writers.
    """

    def __init__(
        self, client: KafkaClient, configured: ConfiguredStages | None, timeout_s: float = UPSTREAM_TIMEOUT_S
    ) -> None:
        self.client, self._configured, self._timeout_s = client, configured, timeout_s
        self._nodes: dict[str, str] = {}  # of the awaited stages on nodes with their own topics, by group
        self.limited_by = ""  # the latest stage that had open windows
        self._input_s, self._input_at = 0.0, time.monotonic()
        self._heartbeats: dict[str, tuple[object, float]] = {}  # by group: its last state, and `_input_s` at that time
        self._idle: set[str] = set()

    @property
    def skipped_nodes(self) -> list[str]:
        """The edge nodes that are no longer awaited, because none of their stages responds."""
        nodes, edges = dict(self._nodes), self._configured.edge_nodes if self._configured else ()
        responsive = {node for group, node in nodes.items() if group not in self._idle}
        return sorted(set(nodes.values()).intersection(edges) - responsive)

    def note_input(self) -> None:
        """Record that input has arrived."""
        now = time.monotonic()
        self._input_s += min(now - self._input_at, INPUT_GAP_S_MAX)
        self._input_at = now

    def end_offsets(self, topic: str) -> dict[int, int]:
        """The high watermarks of non-empty partitions. An open transaction can hide committed records behind it."""
        try:
            ends = offsets_at(self.client, topic, HIGH_WATERMARK)
        except NotFound:
            return {}
        starts = self.client.offsets(list(ends), START)
        return {partition[1]: end for partition, end in ends.items() if end > starts[partition]}

    def drain(self, topic: str, poll_s: float) -> Wait:
        """Wait for all stages upstream of a topic. Starts over when the configuration changes."""
        while True:
            wiring = self._wiring()
            wait = self._writers([topic], wiring, poll_s)
            try:
                yield next(wait)
                while self._wiring() == wiring:
                    yield next(wait)
            except StopIteration as done:
                return float(done.value)

    def is_paused_for(self, group: str) -> bool:
        """Whether the stages upstream of a group have paused until it has passed on all its records."""
        app = group.partition(".")[0]
        wiring = {name: source for name, source in self._wiring().items() if source and name.startswith(f"{app}.")}
        return group in wiring and ChainState(self.client, wiring).awaits(group)

    def has_writers(self, topic: str, topic_id: str) -> bool:
        """Whether a stage of this or another platform writes to a topic, or has done so."""
        if any(target_of_group(group) == topic for group in (*self._wiring(), *self.client.list_groups())):
            return True
        return any(
            group.endswith(BARRIER_REPLY) or is_of_other_topic(group, committed.metadata, topic_id)
            for group in self._groups(topic)
            if not group.endswith(RELEASE_JOURNAL)
            for (name, _), committed in self.client.committed(group).items()
            if name == topic
        )

    def _wiring(self) -> Wiring:
        return {} if self._configured is None else dict(self._configured.wiring())

    def _writers(self, path: Sequence[str], wiring: Wiring, poll_s: float) -> Wait:
        """Wait concurrently for the writers of the last topic in `path`."""
        topic, groups = path[-1], self._groups(path[-1])
        sources = {group: source for group, source in wiring.items() if source and target_of_group(group) == topic}
        if self._configured is None:
            sources = self._discovered(topic, groups)
        waits = {
            group: self._stage(group, [*path, source], wiring, poll_s)
            for group, source in sources.items()
            if source not in path
        }
        replied = set[str]()
        for group in (name.removesuffix(BARRIER_REPLY) for name in groups if name.endswith(BARRIER_REPLY)):
            stage = TAG.sub("", group)
            is_removed = self._configured is not None and target_of_group(stage) == topic and stage not in wiring
            if group not in sources and not is_removed:
                waits[group] = self._responder(Mailbox(self.client, topic, group), poll_s, replied)
        bound_ms = inf
        while True:
            awaited = []
            for group, wait in list(waits.items()):
                try:
                    awaited.append(next(wait))
                except StopIteration as done:
                    del waits[group]
                    if done.value < bound_ms:
                        bound_ms, self.limited_by = done.value, group
            if not awaited:
                return bound_ms
            yield awaited[0]

    def _groups(self, topic: str) -> list[str]:
        with suppress(Denied):
            groups = None if self._configured is None else self.client.groups_of_topics([topic])
            return self.client.list_groups() if groups is None else groups
        return []

    def _discovered(self, topic: str, groups: Sequence[str]) -> dict[str, str]:
        return {
            group: source
            for group in groups
            if target_of_group(group) == topic
            for (source, _), committed in self.client.committed(group).items()
            if source != topic and notes.parse(committed).kind in notes.CONNECTED
        }

    def _stage(self, group: str, path: Sequence[str], wiring: Wiring, poll_s: float) -> Wait:
        """Wait for a stage that reads the last topic in `path`."""
        upstream_ms = yield from self._writers(path, wiring, poll_s)
        source, ends = path[-1], self.end_offsets(path[-1])
        while True:
            positions, is_moving = dict[int, Position](), False
            for (topic, partition), committed in self.client.committed(group).items():
                note = notes.parse(committed)
                if topic == source:
                    positions[partition] = Position(note.offset, note.note)
                elif topic != path[-2] and note.kind in notes.CONNECTED:
                    is_moving = True
            if not is_moving and (bound_ms := complete_until(positions, ends)) is not None:
                return min(bound_ms, upstream_ms)
            if group not in wiring and self._is_idle(group, positions):
                return inf
            yield group
            current = self.end_offsets(source)  # the topic may have been emptied or recreated
            ends = {partition: min(end, current[partition]) for partition, end in ends.items() if partition in current}

    def _responder(self, mailbox: Mailbox, poll_s: float, replied: set[str]) -> Wait:
        """Ask a stage, and wait for the replies of all its instances.

        A restored or replaced node leaves a group behind, which is not awaited once its successor is in `replied`.
        """
        token, stage = 0, TAG.sub("", mailbox.group)
        while (replies := mailbox.replies()) and not self._is_of_removed_node(mailbox):
            if token and all(reply.token >= token for reply in replies):
                replied.add(stage)
                return min((reply.closed_ms for reply in replies if reply.closed_ms is not None), default=inf)
            is_superseded = mailbox.group in self._nodes and stage in replied
            if is_superseded or self._is_idle(mailbox.group, replies):
                break
            requested = mailbox.request().token
            token = token or max(requested, *(reply.token for reply in replies)) + 1
            if requested < token:  # also after another reader has overwritten it
                mailbox.send(Request(token, poll_s))
            yield mailbox.group
        return inf

    def _is_of_removed_node(self, mailbox: Mailbox) -> bool:
        """Also records the node of a stage that is still awaited."""
        prefix = f"{parse_address(f'{SHARED}:{mailbox.topic}').label}."
        target = target_of_group(TAG.sub("", mailbox.group))
        if self._configured is None or not target.startswith(prefix):
            return False
        node = target.removeprefix(prefix)
        if self._configured.may_write(node, mailbox.topic):
            self._nodes[mailbox.group] = node
            return False
        self._nodes.pop(mailbox.group, None)
        return True

    def _is_idle(self, group: str, state: object) -> bool:
        """Whether a stage has been unresponsive for long while others were writing."""
        if group not in self._heartbeats or self._heartbeats[group][0] != state:
            self._heartbeats[group] = state, self._input_s
            self._idle.discard(group)
        if group not in self._idle and self._input_s - self._heartbeats[group][1] > self._timeout_s:
            log.warning("%s is not responding; windows close without it until it recovers", group)
            self._idle.add(group)
        return group in self._idle


def upstream_of(route: Route, client: KafkaClient) -> Upstream:
    """The stages in the cluster of a route's source topic."""
    configured = ConfiguredStages(route.spec.wiring) if route.source.is_platform_topic else None
    return Upstream(client, configured, route.spec.upstream_timeout_s + route.spec.late_s)
