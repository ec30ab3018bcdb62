"""The baseline of stage_throughput.py: a plain confluent-kafka loop for each workload. It runs until it is killed.

Each loop commits 2,000 records together with its position. Unlike a stage, it knows the fields in advance, reads one
partition in timestamp order, and handles neither bad records nor failures.
"""

import io
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
from confluent_kafka import Consumer, Message, Producer, TopicPartition

BATCH_RECORDS, FILE_RECORDS, WINDOW_MS = 2000, 200_000, 60_000
TABLE = """create table readings (
    key text, time {}, n bigint, sensor text, site text, quality text, celsius float8, humidity float8,
    pressure float8, voltage float8, rpm bigint, running boolean, firmware text, note text)"""
decode, encode = msgspec.json.decode, msgspec.json.encode


class Loop:
    """One method per workload."""

    def __init__(self, bootstrap: str, target: str, records: int) -> None:
        self._target, self._records = target, records
        self._cluster = {"bootstrap.servers": bootstrap}
        settings = {"group.id": f"loop-{os.getpid()}", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
        self._consumer = Consumer(self._cluster | settings)
        self._consumer.assign([TopicPartition("raw", 0, 0)])

    def _batches(self) -> Iterator[list[Message]]:
        while True:
            if batch := self._consumer.consume(BATCH_RECORDS, 0.5):
                yield batch

    def _transactions(self) -> Iterator[tuple[list[Message], Callable[..., None]]]:
        producer = Producer(self._cluster | {"transactional.id": self._target})
        producer.init_transactions()
        for batch in self._batches():
            producer.begin_transaction()
            yield batch, producer.produce
            position = TopicPartition("raw", 0, batch[-1].offset() + 1)
            producer.send_offsets_to_transaction([position], self._consumer.consumer_group_metadata())
            producer.commit_transaction()

    def copy(self) -> None:
        for batch, produce in self._transactions():
            for message in batch:
                produce(self._target, message.value(), message.key(), timestamp=message.timestamp()[1])

    def sql(self) -> None:
        for batch, produce in self._transactions():
            for message in batch:
                row = decode(message.value())
                if row["quality"] == "good":
                    result = {"n": row["n"], "sensor": row["sensor"], "fahrenheit": row["celsius"] * 1.8 + 32}
                    produce(self._target, encode(result), message.key(), timestamp=message.timestamp()[1])

    def window(self) -> None:
        current, groups = 0, dict[bytes, list[float]]()
        for batch, produce in self._transactions():
            for message in batch:
                if (number := message.timestamp()[1] // WINDOW_MS) != current:
                    for key, values in groups.items():
                        result = {"n": len(values), "mean": sum(values) / len(values), "peak": max(values)}
                        produce(self._target, encode(result), key, timestamp=current * WINDOW_MS)
                    current, groups = number, {}
                groups.setdefault(message.key(), []).append(decode(message.value())["celsius"])

    def postgresql(self) -> None:
        from datetime import UTC, datetime

        import psycopg

        database = psycopg.connect(self._target)
        database.execute(TABLE.format("timestamptz"))
        database.execute("create table positions as select 0 as next")
        for batch in self._batches():
            with database.cursor().copy("copy readings from stdin") as copy:
                for message in batch:
                    at = datetime.fromtimestamp(message.timestamp()[1] / 1000, UTC)
                    copy.write_row((message.key().decode(), at, *decode(message.value()).values()))
            database.execute("update positions set next = %s", [batch[-1].offset() + 1])
            database.commit()

    def sqlite(self) -> None:
        import sqlite3

        database = sqlite3.connect(self._target)
        database.execute("pragma journal_mode = wal")
        database.execute(TABLE.format("real"))
        database.execute("create table positions as select 0 as next")
        for batch in self._batches():
            rows = [
                (message.key().decode(), message.timestamp()[1] / 1000, *decode(message.value()).values())
                for message in batch
            ]
            database.executemany(f"insert into readings values ({','.join('?' * len(rows[0]))})", rows)
            database.execute("update positions set next = ?", [batch[-1].offset() + 1])
            database.commit()

    def parquet(self) -> None:
        import pyarrow as pa
        import pyarrow.json
        import pyarrow.parquet as pq

        partial, writer, rows = Path(self._target, ".partial"), None, 0
        for batch in self._batches():
            table = pyarrow.json.read_json(io.BytesIO(b"\n".join([message.value() for message in batch])))
            keys = pa.array([message.key() for message in batch], pa.string())
            times = pa.array([message.timestamp()[1] for message in batch], pa.timestamp("ms"))
            table = table.append_column("key", keys).append_column("time", times)
            writer = writer or pq.ParquetWriter(partial, table.schema, compression="zstd")
            writer.write_table(table)
            rows, position = rows + len(batch), batch[-1].offset() + 1
            if rows >= FILE_RECORDS or position == self._records:
                writer.close()
                partial.rename(partial.with_name(f"{position:012}.parquet"))
                writer, rows = None, 0


def run(workload: str, bootstrap: str, target: str, records: str) -> None:
    getattr(Loop(bootstrap, target, int(records)), workload)()
