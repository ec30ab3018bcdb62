"""Three Kafka clients behind one small interface, so that one suite runs with each of them.

Each is used as its users would: with its own consumer groups, producers and transactions. Calls block, and fail after
TIMEOUT_S.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple, Protocol

from support.waiting import TIMEOUT_S

FORGOTTEN_S = 10
Headers = tuple[tuple[str, bytes], ...]


class Seen(NamedTuple):
    """A consumed record."""

    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    timestamp_ms: int


class Member(Protocol):
    """A consumer group member. `take` polls briefly for records."""

    def take(self) -> list[Seen]: ...

    def assigned(self) -> set[int]: ...

    def commit(self) -> None: ...

    def close(self) -> None: ...


class Client(Protocol):
    """The client interface that the suite uses."""

    compressions: tuple[str, ...]

    def send(self, topic: str, records: Sequence[tuple[bytes | None, bytes | None]], **how: Any) -> list[int]:
        """Write records and return their offsets. Options: `partition`, `headers`, `timestamp_ms`, `compression`."""

    def transaction(self, name: str, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        """Write values in one transaction."""

    def move(self, name: str, member: Member, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        """Write values together with the member's positions."""

    def join(self, group: str, topic: str, *, committed: bool = False) -> Member:
        """Join a group that begins with the oldest record."""


def take_until(member: Member, enough: Callable[[list[Seen]], bool], seen: list[Seen] | None = None) -> list[Seen]:
    """Take records until there are enough."""
    seen, deadline = seen if seen is not None else [], time.monotonic() + TIMEOUT_S
    while not enough(seen):
        assert time.monotonic() < deadline, f"only {len(seen)} records came: {seen[-3:]}"
        seen += member.take()
    return seen


# --- confluent-kafka ------------------------------------------------------------------------------------------------


class ConfluentMember:
    def __init__(self, address: str, group: str, topic: str, committed: bool) -> None:
        from confluent_kafka import Consumer

        self.consumer = Consumer(
            {
                "bootstrap.servers": address,
                "group.id": group,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "isolation.level": "read_committed" if committed else "read_uncommitted",
                "topic.metadata.refresh.interval.ms": 500,
                "heartbeat.interval.ms": 300,
            }
        )
        self.consumer.subscribe([topic])

    def take(self) -> list[Seen]:
        seen = []
        for message in self.consumer.consume(500, 0.1):
            assert message.error() is None, message.error()
            headers = tuple(message.headers() or ())
            seen.append(
                Seen(
                    message.partition(),
                    message.offset(),
                    message.key(),
                    message.value(),
                    headers,
                    message.timestamp()[1],
                )
            )
        return seen

    def assigned(self) -> set[int]:
        self.consumer.poll(0)
        return {topic_partition.partition for topic_partition in self.consumer.assignment()}

    def commit(self) -> None:
        self.consumer.commit(asynchronous=False)

    def close(self) -> None:
        self.consumer.close()


class Confluent:
    compressions = ("gzip", "snappy", "lz4", "zstd")

    def __init__(self, address: str) -> None:
        self.address = address

    def _producer(self, **more: Any) -> Any:
        from confluent_kafka import Producer

        return Producer({"bootstrap.servers": self.address, "enable.idempotence": True, **more})

    def send(self, topic: str, records: Sequence[tuple[bytes | None, bytes | None]], **how: Any) -> list[int]:
        producer, offsets = self._producer(**{"compression.type": how.pop("compression", "none")}), []

        def done(error: Any, message: Any) -> None:
            offsets.append(error or message.offset())

        if "timestamp_ms" in how:
            how["timestamp"] = how.pop("timestamp_ms")
        for key, value in records:
            producer.produce(topic, value, key, on_delivery=done, **how)
        assert producer.flush(TIMEOUT_S) == 0
        for offset in offsets:
            if not isinstance(offset, int):
                raise RuntimeError(offset.name())
        return offsets

    def transaction(self, name: str, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        self.move(name, None, topic, values, commit=commit)

    def move(self, name: str, member: Any, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        producer = self._producer(**{"transactional.id": name})
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        for value in values:
            producer.produce(topic, value)
        if member is not None:
            consumer = member.consumer
            places = consumer.position(consumer.assignment())
            producer.send_offsets_to_transaction(places, consumer.consumer_group_metadata(), TIMEOUT_S)
        producer.flush(TIMEOUT_S)
        (producer.commit_transaction if commit else producer.abort_transaction)(TIMEOUT_S)

    def join(self, group: str, topic: str, *, committed: bool = False) -> Member:
        return ConfluentMember(self.address, group, topic, committed)


# --- kafka-python ---------------------------------------------------------------------------------------------------


def _reading(address: str, group: str, committed: bool) -> dict[str, Any]:
    """Consumer settings, which have the same names in aiokafka and kafka-python."""
    return {
        "bootstrap_servers": address,
        "group_id": group,
        "auto_offset_reset": "earliest",
        "enable_auto_commit": False,
        "isolation_level": "read_committed" if committed else "read_uncommitted",
        "metadata_max_age_ms": 500,
        "heartbeat_interval_ms": 300,
    }


class PythonMember:
    """kafka-python 3.0 drops a join response that arrives after `poll` has timed out, and must then resubscribe."""

    def __init__(self, address: str, group: str, topic: str, committed: bool) -> None:
        from kafka import KafkaConsumer

        self.consumer = KafkaConsumer(
            topic,
            **_reading(address, group, committed),
        )
        self.consumer.partitions_for_topic(topic)  # if it joins before it knows them, it assigns itself none
        self.topic, self.assigned_at = topic, time.monotonic()

    def take(self) -> list[Seen]:
        if self.assigned():
            self.assigned_at = time.monotonic()
        elif time.monotonic() > self.assigned_at + FORGOTTEN_S:
            self.consumer.unsubscribe()
            self.consumer.subscribe([self.topic])
            self.assigned_at = time.monotonic()
        return [
            Seen(record.partition, record.offset, record.key, record.value, tuple(record.headers), record.timestamp)
            for records in self.consumer.poll(100).values()
            for record in records
        ]

    def assigned(self) -> set[int]:
        return {topic_partition.partition for topic_partition in self.consumer.assignment()}

    def commit(self) -> None:
        self.consumer.commit()

    def close(self) -> None:
        self.consumer.close(autocommit=False)


class Python:
    compressions = ("gzip",)  # the others need more packages

    def __init__(self, address: str) -> None:
        self.address = address

    def _producer(self, **more: Any) -> Any:
        from kafka import KafkaProducer

        return KafkaProducer(bootstrap_servers=self.address, enable_idempotence=True, **more)

    def send(self, topic: str, records: Sequence[tuple[bytes | None, bytes | None]], **how: Any) -> list[int]:
        compression = how.pop("compression", "none")
        producer = self._producer(compression_type=None if compression == "none" else compression)
        try:
            sent = [producer.send(topic, value, key, **how) for key, value in records]
            return [future.get(TIMEOUT_S).offset for future in sent]
        except Exception as error:
            raise RuntimeError(type(error).__name__) from error
        finally:
            producer.close()

    def transaction(self, name: str, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        self.move(name, None, topic, values, commit=commit)

    def move(self, name: str, member: Any, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        from kafka import OffsetAndMetadata

        producer = self._producer(transactional_id=name)
        producer.init_transactions()
        producer.begin_transaction()
        for value in values:
            producer.send(topic, value)
        if member is not None:
            consumer = member.consumer
            places = {
                topic_partition: OffsetAndMetadata(consumer.position(topic_partition), "", -1)
                for topic_partition in consumer.assignment()
            }
            producer.send_offsets_to_transaction(places, consumer.config["group_id"])
        producer.flush()
        (producer.commit_transaction if commit else producer.abort_transaction)()
        producer.close()

    def join(self, group: str, topic: str, *, committed: bool = False) -> Member:
        return PythonMember(self.address, group, topic, committed)


# --- aiokafka -------------------------------------------------------------------------------------------------------


class AioMember:
    def __init__(self, run: Callable[[Any], Any], address: str, group: str, topic: str, committed: bool) -> None:
        from aiokafka import AIOKafkaConsumer

        self.run = run

        async def start() -> Any:
            consumer = AIOKafkaConsumer(
                topic,
                **_reading(address, group, committed),
            )
            await consumer.start()
            return consumer

        self.group, self.consumer = group, run(start())

    def take(self) -> list[Seen]:
        fetched = self.run(self.consumer.getmany(timeout_ms=100))
        return [
            Seen(record.partition, record.offset, record.key, record.value, tuple(record.headers), record.timestamp)
            for records in fetched.values()
            for record in records
        ]

    def assigned(self) -> set[int]:
        self.run(asyncio.sleep(0.01))
        return {topic_partition.partition for topic_partition in self.consumer.assignment()}

    def commit(self) -> None:
        self.run(self.consumer.commit())

    def close(self) -> None:
        self.run(self.consumer.stop())


class Aio:
    """Its members live on the client's event loop, which runs only during calls; so heartbeats need calls, too."""

    compressions = ("gzip", "snappy", "lz4", "zstd")

    def __init__(self, address: str, runner: asyncio.Runner) -> None:
        self.address, self.runner = address, runner

    async def _producer(self, **more: Any) -> Any:
        from aiokafka import AIOKafkaProducer

        producer = AIOKafkaProducer(bootstrap_servers=self.address, enable_idempotence=True, **more)
        await producer.start()
        return producer

    def send(self, topic: str, records: Sequence[tuple[bytes | None, bytes | None]], **how: Any) -> list[int]:
        compression = how.pop("compression", "none")

        async def work() -> list[int]:
            producer = await self._producer(compression_type=None if compression == "none" else compression)
            try:
                sent = [await producer.send(topic, value, key, **how) for key, value in records]
                return [(await future).offset for future in sent]
            except Exception as error:
                raise RuntimeError(type(error).__name__) from error
            finally:
                await producer.stop()

        return self.runner.run(asyncio.wait_for(work(), TIMEOUT_S))

    def transaction(self, name: str, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        self.move(name, None, topic, values, commit=commit)

    def move(self, name: str, member: Any, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        async def work() -> None:
            producer = await self._producer(transactional_id=name)
            await producer.begin_transaction()
            for value in values:
                await producer.send(topic, value)
            if member is not None:
                places = {
                    topic_partition: await member.consumer.position(topic_partition)
                    for topic_partition in member.consumer.assignment()
                }
                await producer.send_offsets_to_transaction(places, member.group)
            await producer.flush()
            await (producer.commit_transaction() if commit else producer.abort_transaction())
            await producer.stop()

        self.runner.run(asyncio.wait_for(work(), TIMEOUT_S))

    def join(self, group: str, topic: str, *, committed: bool = False) -> Member:
        return AioMember(self.runner.run, self.address, group, topic, committed)


@contextmanager
def client(name: str, address: str) -> Iterator[Client]:
    """The client of that name."""
    if name == "aiokafka":
        with asyncio.Runner() as runner:
            yield Aio(address, runner)
    else:
        yield {"confluent-kafka": Confluent, "kafka-python": Python}[name](address)


NAMES = ("confluent-kafka", "aiokafka", "kafka-python")
