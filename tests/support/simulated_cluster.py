"""Topics, offsets and transactional ids in memory: as much of `KafkaClient` as stages use.

`before_request` is called before each request, so a simulation can let other processes run there, or raise an error.
`tests/contracts/log/test_simulated_cluster.py` compares it with the broker.
"""

import uuid
from collections import Counter, defaultdict
from contextlib import suppress
from types import SimpleNamespace

from headworks.errors import Conflict, Unavailable
from headworks.streams.client.interface import END, HIGH_WATERMARK, OffsetAndMetadata

FETCH_RECORDS_MAX = 8
ATTEMPTS = 3


class SimulatedCluster:
    """`partitions`: how many each topic has. Keys are numbers."""

    def __init__(self, partitions, before_request):
        self.logs = {topic: [[] for _ in range(count)] for topic, count in partitions.items()}
        self.groups, self.epochs, self.before_request = defaultdict(dict), Counter(), before_request
        self._topics = {
            name: SimpleNamespace(id=uuid.uuid5(uuid.NAMESPACE_OID, name), partitions=log)
            for name, log in self.logs.items()
        }

    def append(self, topic, records):
        for record in records:
            log = self.logs[topic][int(record.key) % len(self.logs[topic])]
            log.append(record._replace(offset=len(log)))

    def persist(self, work):
        for _ in range(ATTEMPTS - 1):
            with suppress(Unavailable):
                return work()
        return work()

    def topics(self, names=None):
        return self._topics

    def offsets(self, places, at):
        self.before_request()
        is_end = at in (END, HIGH_WATERMARK)
        return {(topic, number): len(self.logs[topic][number]) if is_end else 0 for topic, number in places}

    def fetch(self, places, wait_ms=0):
        self.before_request()
        return [
            SimpleNamespace(partition=number, records=records, following=offset + len(records))
            for (topic, number), offset in places.items()
            if (records := self.logs[topic][number][offset : offset + FETCH_RECORDS_MAX])
        ]

    def list_groups(self):
        self.before_request()
        return sorted(self.groups)

    def committed(self, group, places=None):
        self.before_request()
        return {
            topic_partition: position
            for topic_partition, position in self.groups.get(group, {}).items()
            if places is None or topic_partition in places
        }

    def committed_of_groups(self, names):
        """Group by group, because Kafka does not read them at one moment either."""
        return {name: self.committed(name) for name in names}

    def groups_of_topics(self, topics):
        self.before_request()
        return sorted(group for group, offsets in self.groups.items() if any(topic in topics for topic, _ in offsets))

    def commit_offsets(self, group, places, metadata=""):
        self.before_request()
        self.groups[group] |= {
            topic_partition: OffsetAndMetadata(offset, metadata) for topic_partition, offset in places.items()
        }

    def transactions(self, id):
        self.before_request()
        self.epochs[id] += 1
        return SimulatedTransactions(self, id)

    def close(self):
        pass


class SimulatedTransactions:
    def __init__(self, cluster, id):
        self._cluster, self._id, self._epoch = cluster, id, cluster.epochs[id]

    def commit_records(self, topic, records, move, state=None):
        assert state is None
        self._commit([move])
        self._cluster.append(topic, records)
        self._cluster.before_request()  # the response may be lost
        return 0.0

    def commit(self, group, places, metadata):
        self.commit_moves([(group, places, metadata)])

    def commit_moves(self, moves):
        self._commit(moves)
        self._cluster.before_request()

    def _commit(self, moves):
        self._cluster.before_request()
        if self._cluster.epochs[self._id] != self._epoch:
            raise Conflict("another program does the same just now")
        for group, places, metadata in moves:
            self._cluster.groups[group] |= {
                topic_partition: OffsetAndMetadata(at, metadata[topic_partition])
                for topic_partition, at in places.items()
            }

    def abort(self):
        pass
