"""`hw topic redrive`: returns dead letters to their topic, for the reader that has failed on them.

A dedicated consumer group tracks the progress. Its offsets are committed in the transaction that writes the records, so
each is sent exactly once, even across crashes. All dead letters are validated before the first is sent.

The system process runs this module as a program (`system/api/streaming/dead_letters.py`).

Read next: `streams/client/dead_letters.py`, `superseded.py`.
"""

import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from enum import StrEnum
from functools import cache
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.client import OUTAGE_TIMEOUT_S, Client
from headworks.errors import Error, Refused, Unavailable
from headworks.foundation.sizes import pluralize
from headworks.home import Layout
from headworks.model.records.redrive import Redriven, RedriveOptions
from headworks.model.stage.specs import stage_of_group
from headworks.operations.topics.connection import connected
from headworks.operations.topics.records import follow_records
from headworks.operations.topics.superseded import Supersession
from headworks.stage.kafka import notes
from headworks.streams.client import dead_letters
from headworks.streams.client.dead_letter_backlog import first_pending
from headworks.streams.client.dead_letter_topics import AFTER_REFUSAL
from headworks.streams.client.dead_letters import DEAD, DEAD_HEADER
from headworks.streams.client.group_offsets import short_id
from headworks.streams.client.interface import END, KafkaClient, TopicPartition, Transactions
from headworks.streams.client.topic_lookup import partitions_of
from headworks.streams.declared_readers import REDRIVE_GROUP, DeclaredReaders
from headworks.streams.log.record_batch import Record, header_text
from headworks.system.processes.reader_registry import ReaderRegistry

TRANSACTION_RECORDS_MAX = 100
SKIP = "use --skip-undeliverable to discard such dead letters and send the rest"


class Route(NamedTuple):
    """The destination of a dead letter. An empty `group` means all consumers."""

    topic: str
    group: str


class Skip(StrEnum):
    """Why a dead letter is not sent, as the summary puts it."""

    UNDELIVERABLE = "skipped"
    DISCARDED = "discarded"
    SUPERSEDED = "skipped as superseded by newer records"


class Routes:
    """Finds the routes for the dead letters in `topic`."""

    def __init__(self, cluster: KafkaClient, topic: str, options: RedriveOptions, home: Path | None) -> None:
        self.topic, self._options = topic, options
        self._readers = ReaderRegistry(home).readers if home else DeclaredReaders()
        self._is_single_node = home is not None and not (home / Layout.NODE_IDENTITY).exists()
        self._knows_readers = home is not None and (home / Layout.BROKER_READERS).exists()
        self._existing_topics = cluster.topics()
        self._committed, self._configs = cache(cluster.committed), cache(cluster.topic_configs)
        self.supersession = Supersession(cluster, self.is_compacted)

    def of(self, letter: Record) -> Route | Skip:
        """The fate of a dead letter that `supersession` has examined. Raises Refused if the user must decide."""
        route = self.address_of(letter)
        if isinstance(route, Skip) or self._options.overwrite:
            return route
        verdict = self.supersession.verdict(letter)
        if verdict == "unknown":
            problem = "it may overwrite a newer record in its target"
            return self._undeliverable(letter, problem, "use --overwrite to send it anyway")
        return Skip.SUPERSEDED if verdict == "superseded" else route

    def address_of(self, letter: Record) -> Route | Skip:
        """Like `of`, regardless of newer records."""
        if self._options.discard:
            return Skip.DISCARDED
        source, group, offset = (header_text(letter, DEAD_HEADER + name) for name in ("topic", "group", "offset"))
        source = source or self.topic.removesuffix(DEAD)
        if header_text(letter, dead_letters.WINDOW_RESULT):
            problem = f"it is the result of a window, not a record of {source}"
            hint = f"read it with `hw topic tail {self.topic}` and write it to the target manually"
        elif header_text(letter, dead_letters.BEFORE_TOPIC):
            problem = f"it was rejected before it reached the topic {source}"
            hint = f"read it with `hw topic tail {self.topic}` and submit it to the stage's source again"
        elif header_text(letter, dead_letters.TABLE):
            problem = f"it is row {offset} of the table {source}"
            hint = f"read the rows with `hw topic tail {self.topic}` and reinsert them with new IDs"
        elif self._options.all_readers or not group:
            return Route(source, "")
        elif stage_of_group(group) and not self._stage_reads(group, source):
            problem = f"it is for {group}, which does not read the topic {source}"
            hint = "use --all-readers to send it to the topic's current consumers"
        elif self.is_compacted(source):
            return Route(source, "")
        elif self._is_former_target(group):
            problem = f"it is for {group}, and that stage no longer has this target"
            hint = "restore its `to`, or use --all-readers to send it to the topic's current consumers"
        else:
            return Route(source, group)
        return self._undeliverable(letter, problem, hint)

    def _undeliverable(self, letter: Record, problem: str, hint: str) -> Skip:
        if self._options.skip_undeliverable:
            return Skip.UNDELIVERABLE
        message = f"cannot redrive record {letter.offset} of {self.topic}: {problem}; nothing was changed"
        raise Refused(message, hint=f"{hint}; {SKIP}")

    def may_lack_reader(self, route: Route) -> bool:
        """Whether no local unit reads the route. A reader on another node or platform cannot be ruled out."""
        return bool(route.group) and self._knows_readers and not self._is_local(route.group)

    def _is_local(self, group: str) -> bool:
        return self._readers.is_current_stage(group) if stage_of_group(group) else bool(self._readers.unit_of(group))

    def _is_former_target(self, group: str) -> bool:
        """In a cluster, another node may have a stage of the same name with other targets."""
        return self._is_single_node and stage_of_group(group) in self._readers.stages and not self._is_local(group)

    def is_compacted(self, topic: str) -> bool:
        """In a compacted topic the record replaces the original, so a consumer that skips it may never see its key."""
        return topic in self._existing_topics and "compact" in self._configs(topic).get("cleanup.policy", "")

    def _stage_reads(self, group: str, topic: str) -> bool:
        if topic not in self._existing_topics:
            return False
        id = short_id(self._existing_topics[topic].id)
        parsed = (notes.parse(note) for (name, _), note in self._committed(group).items() if name == topic)
        return any(not note.kind or (note.kind in (notes.HERE, notes.JOINING) and note.id == id) for note in parsed)


def redrive_records(cluster: KafkaClient, name: str, options: RedriveOptions, home: Path | None = None) -> str:
    """Redrive the dead letters of a topic, and return a summary. They are checked against the readers of `home`."""
    name = name.removesuffix(DEAD)
    topic = dead_letters.topic_for(name)
    if topic not in cluster.topics():
        return f"{name} has no dead letters"
    writer = cluster.transactions(f"{REDRIVE_GROUP}.{topic}")  # aborts an earlier redrive's open transaction
    starts = first_pending(cluster, partitions_of(cluster, topic))
    routes = Routes(cluster, topic, options, home)
    checked = _check(cluster, starts, routes, options)
    waiting: Iterator[tuple[int, Record]] = follow_records(cluster, starts, checked)
    outcomes, batch_size = Counter[Route | Skip](), 1 if options.every_s else TRANSACTION_RECORDS_MAX
    while batch := list(islice(waiting, batch_size)):
        if options.every_s and outcomes:
            time.sleep(options.every_s)
        routes.supersession.scan()
        try:
            outcomes.update(_send(writer, topic, batch, routes))
        except Refused as error:
            if len(batch) == 1:
                message = f"{error.message}; {pluralize(_count_sent(outcomes), 'earlier record')} sent back"
                raise Refused(message, hint=error.hint) from error
            waiting = chain(batch, waiting)  # the topic now rejects one of them; retry singly to find it
            batch_size = 1
    if options.discard:
        return f"{pluralize(outcomes.total(), 'dead letter')} of {name} discarded"
    return _summary(name, outcomes, routes)


def _check(
    cluster: KafkaClient, starts: dict[TopicPartition, int], routes: Routes, options: RedriveOptions
) -> dict[TopicPartition, int]:
    """Raise Refused unless all selected dead letters can be sent or skipped. Returns the offsets after them."""
    ends = cluster.offsets(list(starts), END)
    if options.before is not None:
        ends = {partition: min(end, options.before.get(partition[1], 0)) for partition, end in ends.items()}
    checked = dict(starts)
    for partition, letter in islice(follow_records(cluster, dict(starts), ends), options.limit):
        if isinstance(routes.address_of(letter), Route) and not options.overwrite:
            routes.supersession.add(letter)
        checked[routes.topic, partition] = letter.offset + 1
    routes.supersession.scan()
    for _, letter in follow_records(cluster, dict(starts), checked):
        routes.of(letter)
    return checked


def _count_sent(outcomes: Counter[Route | Skip]) -> int:
    return sum(count for outcome, count in outcomes.items() if isinstance(outcome, Route))


def _summary(name: str, outcomes: Counter[Route | Skip], routes: Routes) -> str:
    readers = [
        f"{count:,} for {item.group or 'all readers'}" for item, count in outcomes.items() if isinstance(item, Route)
    ]
    skips = [f"{count:,} {item}" for item, count in outcomes.items() if not isinstance(item, Route)]
    parts = "; ".join(filter(None, map(", ".join, (readers, skips))))
    warnings = [
        f"warning: no unit of this node reads as {route.group}; unless it runs elsewhere, nobody receives its records"
        for route in outcomes
        if isinstance(route, Route) and routes.may_lack_reader(route)
    ]
    sent = pluralize(_count_sent(outcomes), "record")
    return "\n".join([f"{sent} sent back to {name}{parts and ': '}{parts}", *warnings])


def _send(writer: Transactions, topic: str, batch: Sequence[tuple[int, Record]], routes: Routes) -> list[Route | Skip]:
    """Send the dead letters in one transaction, and return the outcome for each."""
    outcomes = [routes.of(letter) for _, letter in batch]
    routed = [(letter, route) for (_, letter), route in zip(batch, outcomes, strict=True) if isinstance(route, Route)]

    def append() -> None:
        for letter, route in routed:
            record = dead_letters.redriven(letter, *route, replaces_original=routes.is_compacted(route.topic))
            writer.append(route.topic, [record])

    try:
        try:
            append()
        except Unavailable as error:
            if error.code != AFTER_REFUSAL:
                raise
            writer.abort()
            append()
        writer.commit(REDRIVE_GROUP, {(topic, partition): letter.offset + 1 for partition, letter in batch})
    except Refused:
        writer.abort()
        raise
    return outcomes


def main(home: str) -> None:
    """Read a topic's name and the options from stdin, and print the response or the error."""
    name, options = msgspec.json.decode(sys.stdin.buffer.read(), type=tuple[str, RedriveOptions])
    client = Client(home, away_s=OUTAGE_TIMEOUT_S)
    try:
        with connected(client) as (cluster, _):
            summary, *warnings = redrive_records(cluster, name, options, client.home).splitlines()
        output: object = Redriven(summary, warnings)
    except Error as error:
        output = {"error": error.to_dict()}
    sys.stdout.buffer.write(msgspec.json.encode(output))


if __name__ == "__main__":
    main(sys.argv[1])
