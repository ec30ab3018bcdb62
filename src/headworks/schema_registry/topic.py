"""Persists the registry in a compacted topic with a single partition.

Several registries may run at once, for example during an update. Before deciding on a change, a registry claims the
transactional ID, which fences off the others, and reads what they have written. Each decision therefore sees all
earlier ones, and none is made twice.
"""

import random
import threading
import time
from collections.abc import Callable
from typing import Any

from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.schema_registry.registry import Outcome, Registry
from headworks.streams.client.interface import END, KafkaClient, Transactions

TOPIC = "_schemas"
WRITER = "headworks.schema-registry"
RETRY_DELAY_S = 0.2
WAIT_MS = 1000
POLL_INTERVAL_S = 0.01
UNKNOWN_ERROR = "kafka_-1"  # Apache Kafka may return this for a commit that races with being fenced


class StoredRegistry:
    """A registry backed by its topic. Thread-safe."""

    def __init__(self, client: KafkaClient, topic: str = TOPIC) -> None:
        self._client, self._topic = client, topic
        self._partition = (topic, 0)
        self._registry, self._next = Registry(), 0
        self._writing: KafkaClient | None = None
        self._writer: Transactions | None = None
        self._lock = threading.RLock()

    def open(self) -> None:
        """Create the topic if it is missing, and read it."""
        configs = {"cleanup.policy": "compact", "retention.ms": "-1"}
        try:
            partitions = len(self._client.topics([self._topic])[self._topic].partitions)
            policy = self._client.topic_configs(self._topic).get("cleanup.policy", "delete")
        except NotFound:
            try:
                self._client.create_topic(self._topic, 1, configs)
            except Conflict:  # another registry was faster
                pass
            partitions, policy = 1, "compact"
        if (partitions, policy) != (1, "compact"):
            hint = "give it one partition and `cleanup.policy: compact`, or choose another topic with --topic"
            raise Refused(
                f"cannot store schemas in topic {self._topic}: they would be lost with its current settings", hint=hint
            )
        with self._lock:
            self._client.persist(self._catch_up)

    def read(self, query: Callable[[Registry], Any]) -> Any:
        """Catch up and run a query. While the broker is unavailable, the last known state is used."""
        with self._lock:
            try:
                self._catch_up()
            except Unavailable:
                pass
            return query(self._registry)

    def read_known(self, query: Callable[[Registry], Any]) -> Any:
        """Run a query without catching up. Only for immutable data."""
        return query(self._registry)

    def write(self, change: Callable[[Registry], Outcome]) -> Any:
        """Apply `change` and return its result. It may be called again if another registry writes first."""
        deadline = time.monotonic() + self._client.patience_s
        with self._lock:
            while True:
                try:
                    return self._try_to_write(change)
                except Error as error:  # fenced, or the broker has expired the ID or is unavailable
                    self._close_writer()
                    is_unavailable = isinstance(error, Unavailable) and error.code != UNKNOWN_ERROR
                    if is_unavailable or time.monotonic() > deadline:  # the client's retry reveals the outcome
                        raise
                time.sleep(random.uniform(0, RETRY_DELAY_S))  # jitter, so that one competing registry wins

    def _try_to_write(self, change: Callable[[Registry], Outcome]) -> Any:
        writer = self._writer or self._take_over()
        self._catch_up()
        result, records = change(self._registry)
        if records:
            first = writer.append(self._topic, records, 0)[0]
            writer.commit(WRITER, {})
            self._catch_up(first + len(records))
        return result

    def close(self) -> None:
        """Close the writer's connection."""
        with self._lock:
            self._close_writer()

    def _take_over(self) -> Transactions:
        self._close_writer()
        self._writing = self._client.another(self._client.patience_s)
        self._writer = self._writing.transactions(WRITER)
        return self._writer

    def _close_writer(self) -> None:
        if self._writing is not None:
            self._writing.close()
        self._writing = self._writer = None

    def _catch_up(self, at_least: int = 0) -> None:
        """Read the new records, waiting until offset `at_least`, which a cluster may expose after a short delay."""
        deadline = time.monotonic() + self._client.patience_s
        self._read_to_end()
        while self._next < at_least:
            if time.monotonic() > deadline:
                raise Unavailable(f"cannot read back the records written to {self._topic}")
            time.sleep(POLL_INTERVAL_S)
            self._read_to_end()

    def _read_to_end(self) -> None:
        end = self._client.offsets([self._partition], END)[self._partition]
        while self._next < end:
            batches = list(self._client.fetch({self._partition: self._next}, WAIT_MS))
            for batch in batches:
                for record in batch.records:
                    if record.offset >= self._next:  # batches are fetched whole
                        self._registry.fold(record)
                self._next = batch.following
            if not batches:  # only transaction markers remain
                return
