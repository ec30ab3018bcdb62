"""Stores a release journal where the stage's next process finds it, on whichever node that runs.

    target is a topic or a database   like the claim of a position, under the key `KEY.releases`
    otherwise, source is a topic      likewise, in the source's cluster
    otherwise                         in the memory of the home

The home also gets a copy of each journal, for `hw releases`.
"""

from collections.abc import Callable
from contextlib import closing
from pkgutil import resolve_name

from msgspec.structs import replace

from headworks.connector_api.claims import SlotStore, digest
from headworks.connector_api.registry import ARCHIVE_KINDS, TARGETS
from headworks.errors import Unavailable
from headworks.model.releases.record_spans import (
    JOURNAL_SUFFIX,
    MEMORY_PREFIX,
    ReleaseJournal,
    ReleaseSpan,
    parse_journal,
)
from headworks.stage import memory
from headworks.stage.positions.topic_slots import CLAIM_PREFIX, SUFFIX, TopicSlots
from headworks.stage.route import Route

ATTEMPTS_MAX = 10  # while other instances of the stage write the journal too
KAFKA_CHARS_MAX = 4000  # brokers limit the metadata of an offset to 4096 bytes
CHARS_MAX = 16_000
SPANS_MAX = 40  # per partition
_EVICTION_ORDER = ("kept", "redone", "repaired", "reported", "trial")


class _SourceSlots(TopicSlots):
    """The stage may have stored its journal under another source topic."""

    def _claim_text(self, key: str, *, stable: bool = False) -> str:
        current = super()._claim_text(key, stable=stable)
        others = (entry.metadata.removeprefix(CLAIM_PREFIX) for entry in self._client.committed(key + SUFFIX).values())
        return max((current, *others), key=lambda text: parse_journal(text).revision)


class JournalStore:
    """The journal of the writer whose positions have the key `key`. No connection outlasts a call."""

    def __init__(self, route: Route, key: str) -> None:
        self._route, self.memory_key = route, MEMORY_PREFIX + digest(route.target_group)
        self._slots: SlotStore | None = None
        self._key = key + JOURNAL_SUFFIX
        if route.target.in_kafka:
            self._slots = TopicSlots(route)
        elif (slots := TARGETS[route.target.kind].scheme.slots) and route.target.kind not in ARCHIVE_KINDS:
            self._slots = resolve_name(slots)(route)
        elif route.source.in_kafka:
            self._slots = _SourceSlots(route._replace(target=route.source))
            self._key = route.source_group + JOURNAL_SUFFIX
        self.is_in_kafka = isinstance(self._slots, TopicSlots)
        self.is_in_home = self._slots is None

    def load(self) -> ReleaseJournal:
        """The stored journal; empty if there is none."""
        return parse_journal(self._read())

    def update(self, change: Callable[[ReleaseJournal], ReleaseJournal], *, renews: bool = False) -> ReleaseJournal:
        """Change the journal atomically and durably. With `renews`, it is written even if nothing has changed."""
        for _ in range(ATTEMPTS_MAX):
            stored = self._read()
            journal = change(before := parse_journal(stored))
            if journal == before and not renews:
                memory.remember(self.memory_key, stored)
                return journal
            journal, evicted = trimmed(
                replace(journal, revision=journal.revision + 1), KAFKA_CHARS_MAX if self.is_in_kafka else CHARS_MAX
            )
            if self._swap(stored, journal.text):
                memory.remember(self.memory_key, journal.text)
                if any(span.state == "trial" for span in evicted):
                    self._route.report(
                        f"the source has too many partitions to keep a rollback point for {self._route.target.shown}; "
                        "if this release is rolled back, recompute the time for which it ran"
                    )
                return journal
        raise Unavailable(f"cannot store the release of {self._route.target.shown}: other processes keep changing it")

    def _read(self) -> str:
        if self._slots is None:
            return memory.recall(self.memory_key)
        with closing(self._slots) as slots:
            return slots.read(self._key).claim_text if slots.open_existing() else ""

    def _swap(self, expected: str, text: str) -> bool:
        if self._slots is None:
            memory.store(self.memory_key, text)
            return True
        with closing(self._slots) as slots:
            slots.open(1)
            return slots.swap_claim(self._key, expected, text)


def trimmed(journal: ReleaseJournal, chars_max: int) -> tuple[ReleaseJournal, list[ReleaseSpan]]:
    """Evict spans until the journal fits: settled ones first, and among those the oldest. Also returns the evicted."""
    partitions = len({span.partition for span in journal.spans})
    candidates = sorted(journal.spans, key=lambda span: _EVICTION_ORDER.index(span.state))
    evicted = list[ReleaseSpan]()
    while candidates and (len(candidates) > SPANS_MAX * partitions or len(journal.text) > chars_max):
        first = candidates[0]
        together = [span for span in candidates if (span.began_ms, span.state) == (first.began_ms, first.state)]
        evicted += together
        candidates = [span for span in candidates if span not in together]
        journal = replace(journal, spans=tuple(span for span in journal.spans if span not in together))
    return journal, evicted
