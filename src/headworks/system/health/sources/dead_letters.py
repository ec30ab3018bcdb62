"""Conditions of dead letters: one for each topic whose rejected records were neither redriven nor deleted.

The node that stores the topics reports them. All servers report those of a Kafka cluster, but only for declared topics,
since the others may belong to anyone. Edge nodes never poll a remote broker.
"""

import time
from collections.abc import Container
from contextlib import suppress
from datetime import UTC, datetime
from math import inf
from pathlib import Path

from headworks.errors import Error
from headworks.foundation.file_timeouts import call_with_timeout
from headworks.home import Layout
from headworks.model.health.conditions import Condition, Kind
from headworks.model.stage.graph import reachable
from headworks.model.state import State
from headworks.names import short
from headworks.system.context import SystemContext
lazy from headworks.connector_api.registry import TARGETS, parse_address
lazy from headworks.streams.client.connect import connect
lazy from headworks.streams.client.dead_letter_backlog import pending_dead_letters
lazy from headworks.streams.client.late_letters import LateLetters, LateLetterScan

RESPONSE_S = 2.0
REMOTE_EVERY_S = 10.0


class DeadLetterConditions:
    """Polls the broker. While it is unavailable, the previous result stands."""

    def __init__(self, context: SystemContext) -> None:
        self._context = context
        self._counts: dict[str, int] = {}
        self._grew_at: dict[str, float] = {}
        self._counted: dict[tuple[str, int], tuple[int, ...]] = {}
        self._late: dict[str, LateLetters] = {}
        self._late_scan: LateLetterScan | None = None
        self._polled_at = -inf
        self._is_polling = False  # a request that timed out may still be in progress

    def examine(self, state: State) -> list[Condition]:
        """Return the current conditions. Blocks."""
        broker, identity = self._context.broker, self._context.nodes.identity
        if broker.external and not (identity is not None and identity.edge) and self._context.topics.specs:
            if self._context.topics.cluster == "reached" and time.monotonic() >= self._polled_at + REMOTE_EVERY_S:
                self._poll(self._context.topics.specs)
            self._counts = {name: count for name, count in self._counts.items() if name in self._context.topics.specs}
        elif broker.is_remote or not any(Path(self._context.home, Layout.TOPICS).glob("*.dlq-0")):
            self._counts = {}
        elif broker.state == "up":
            self._poll(None)
        return [self._condition(state, topic, count) for topic, count in self._counts.items()]

    def _poll(self, only: Container[str] | None) -> None:
        if self._is_polling:
            return
        self._is_polling = True
        with suppress(Error):  # an unavailable broker is a condition of its own
            call_with_timeout(lambda: self._count(only), RESPONSE_S)

    def _count(self, only: Container[str] | None) -> None:
        try:
            self._late_scan = self._late_scan or LateLetterScan()
            with connect(self._context.broker.place(), 0.0) as cluster:
                counts = pending_dead_letters(cluster, only, self._counted)
                pending = {partition: range(start, end) for partition, (start, end, _) in self._counted.items()}
                self._late = self._late_scan.update(cluster, pending)
            now = 0.0 if self._polled_at == -inf else time.time()  # after a start, growth cannot be detected
            self._grew_at = {
                topic: now if count > self._counts.get(topic, 0) else self._grew_at.get(topic, 0.0)
                for topic, count in counts.items()
            }
            self._counts, self._polled_at = counts, time.monotonic()
        finally:
            self._is_polling = False

    def _condition(self, state: State, topic: str, count: int) -> Condition:
        units = state.spec.units.values() if state.spec is not None else ()
        stages = [unit.full_name for unit in units if unit.stage is not None and unit.stage.source == topic]
        late = self._late.get(topic)
        records, name = f"{count:,} record{'' if count == 1 else 's'}", f"{topic}.dlq"
        problem = "could not be processed"
        advice = f"hw topic tail {name} (shows the errors); {retry_advice(topic, late)}; "
        if late and late.oldest_ms:
            recomputes = "".join(_recompute(state, stage, at_ms) for stage, at_ms in sorted(late.oldest_ms.items()))
            advice = recomputes + (advice if late.has_others else "then ")
            problem = problem if late.has_others else "arrived after their windows had closed"
        return Condition(
            f"dead-letters:{topic}",
            f"{records} of {topic} {problem}; see the dead-letter topic {name}",
            f"{advice}hw topic empty {name} (discards them)",
            f"hw topic tail {name}",
            tuple(stages),
            cluster_wide=self._context.broker.external,
            kind=Kind.DEAD_LETTERS,
            recurred_at=self._grew_at.get(topic, 0.0),
        )


def _recompute(state: State, position_name: str, oldest_ms: int) -> str:
    """The advice for the late records of a stage, which may run on another node."""
    units = state.spec.units.values() if state.spec is not None else ()
    stages = {unit.full_name: unit.stage for unit in units if unit.stage and not unit.stage.rule}
    names = (
        unit.full_name
        for unit in units
        if unit.stage and unit.stage.position_name(unit.app, unit.name) == position_name
    )
    name = next(names, position_name.replace(".", "/", 1))
    stage = short(name)
    if name in stages:
        targets = (target for reached in reachable(stages, [name]) for target in stages[reached].targets)
        if not any(TARGETS[parse_address(target).kind].recompute for target in targets):
            return f"increase the `late` of {stage} (written results cannot be repaired without a table or archive); "
    start = datetime.fromtimestamp(max(oldest_ms, 0) // 1000, UTC)
    return f"hw stage recompute {stage} --from {start:%Y-%m-%dT%H:%M:%SZ} (repairs the windows of the late records); "


def retry_advice(topic: str, letters: LateLetters | None) -> str:
    """A message that never reached the topic cannot be redriven, and `--skip-undeliverable` discards it."""
    if letters is None or not letters.has_unstored:
        return f"hw topic redrive {topic} (retries the records)"
    resend = "fix the stage's `fields` or the sender, and send the rejected messages again"
    if not letters.has_stored:
        return f"{resend} (a redrive cannot recover them)"
    return f"{resend}; hw topic redrive {topic} --skip-undeliverable (discards those, and retries the others)"
