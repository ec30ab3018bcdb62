"""`hw topic redrive`: returns dead letters to their topic; those of a stage only for the target that failed.

A dedicated consumer group tracks the progress. Its offsets are committed in the transaction that writes the records, so
each is sent exactly once, even across crashes. All dead letters are validated before the first is sent.

Read next: `streams/client/dead_letters.py`.
"""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Refused, Unavailable
from headworks.foundation.sizes import pluralize
from headworks.home import Layout
from headworks.model.stage.specs import stage_of_group
from headworks.operations.topics.records import follow_records
from headworks.stage.kafka import notes
from headworks.streams.client import dead_letters
from headworks.streams.client.dead_letter_backlog import first_pending
from headworks.streams.client.dead_letter_topics import AFTER_REFUSAL
from headworks.streams.client.dead_letters import DEAD, DEAD_HEADER
from headworks.streams.client.group_offsets import short_id
from headworks.streams.client.interface import END, KafkaClient, Transactions
from headworks.streams.client.topic_lookup import partitions_of
from headworks.streams.declared_readers import REDRIVE_GROUP, DeclaredReaders
from headworks.streams.log.record_batch import Record, header_text
from headworks.system.processes.reader_registry import ReaderRegistry

TRANSACTION_RECORDS_MAX = 100
SKIP = "use --skip-undeliverable to discard such dead letters and send the rest"


class RedriveOptions(NamedTuple):
    """The options of the command."""

    limit: int | None = None
    every_s: float = 0.0
    all_readers: bool = False
    skip_undeliverable: bool = False
    failed_reader: bool = False


class Route(NamedTuple):
    """The destination of a dead letter. An empty `group` means all consumers."""

    topic: str
    group: str


class Routes:
    """Finds the routes for the dead letters in `topic`."""

    def __init__(self, cluster: KafkaClient, topic: str, options: RedriveOptions, home: Path | None) -> None:
        self._topic, self._options = topic, options
        self._readers = ReaderRegistry(home).readers if home else DeclaredReaders()
        self._is_single_node = home is not None and not (home / Layout.NODE_IDENTITY).exists()
        self._knows_readers = home is not None and (home / Layout.BROKER_READERS).exists()
        self._existing_topics = cluster.topics()
        self._committed, self._configs = cache(cluster.committed), cache(cluster.topic_configs)

    def of(self, letter: Record) -> Route | None:
        """The route of a dead letter. If it is undeliverable, raises Refused, or returns None when skipping."""
        source, group, offset = (header_text(letter, DEAD_HEADER + name) for name in ("topic", "group", "offset"))
        source = source or self._topic.removesuffix(DEAD)
        if header_text(letter, dead_letters.WINDOW_RESULT):
            problem = f"it is the result of a window, not a record of {source}"
            hint = f"read it with `hw topic tail {self._topic}` and write it to the target manually"
        elif header_text(letter, dead_letters.BEFORE_TOPIC):
            problem = f"it was rejected before it reached the topic {source}"
            hint = f"read it with `hw topic tail {self._topic}` and submit it to the stage's source again"
        elif header_text(letter, dead_letters.TABLE):
            problem = f"it is row {offset} of the table {source}"
            hint = f"read the rows with `hw topic tail {self._topic}` and reinsert them with new IDs"
        elif self._options.all_readers or not (stage_of_group(group) or self._options.failed_reader):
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
        if self._options.skip_undeliverable:
            return None
        message = f"cannot redrive record {letter.offset} of {self._topic}: {problem}; nothing was changed"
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
    if options.all_readers and options.failed_reader:
        raise Refused("cannot combine --all-readers and --failed-reader; nothing was changed", hint="choose one")
    name = name.removesuffix(DEAD)
    topic = dead_letters.topic_for(name)
    if topic not in cluster.topics():
        return f"{name} has no dead letters"
    writer = cluster.transactions(f"{REDRIVE_GROUP}.{topic}")  # aborts an earlier redrive's open transaction
    starts = first_pending(cluster, partitions_of(cluster, topic))
    ends = cluster.offsets(list(starts), END)
    routes, planned, checked = Routes(cluster, topic, options, home), Counter[Route | None](), dict(starts)
    for partition, letter in islice(follow_records(cluster, dict(starts), ends), options.limit):
        planned[routes.of(letter)] += 1
        checked[topic, partition] = letter.offset + 1
    waiting: Iterator[tuple[int, Record]] = follow_records(cluster, starts, checked)
    count, batch_size = 0, 1 if options.every_s else TRANSACTION_RECORDS_MAX
    while batch := list(islice(waiting, batch_size)):
        if options.every_s and count:
            time.sleep(options.every_s)
        try:
            count += _send(writer, topic, batch, routes)
        except Refused as error:
            if len(batch) == 1:
                message = f"{error.message}; {pluralize(count, 'earlier record')} sent back"
                raise Refused(message, hint=error.hint) from error
            waiting = chain(batch, waiting)  # the topic now rejects one of them; retry singly to find it
            batch_size = 1
    parts = ", ".join(
        f"{number:,} for {route.group or 'all readers'}" if route else f"{number:,} skipped"
        for route, number in planned.items()
    )
    warnings = [
        f"warning: no unit of this node reads as {route.group}; unless it runs elsewhere, nobody receives its records"
        for route in planned
        if route and routes.may_lack_reader(route)
    ]
    return "\n".join([f"{pluralize(count, 'record')} sent back to {name}{parts and ': '}{parts}", *warnings])


def _send(writer: Transactions, topic: str, batch: Sequence[tuple[int, Record]], routes: Routes) -> int:
    """Send the dead letters in one transaction, and return how many were not skipped."""
    routed = [(letter, route) for _, letter in batch if (route := routes.of(letter))]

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
    return len(routed)
