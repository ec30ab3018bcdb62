"""Runs the program of stages against a broker, without a platform."""

import json
import os
import signal
import subprocess
import sys
import threading
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec
import psutil
import pytest

from headworks.host.processes import thread_ticks
from headworks.host.stage_workers import THREAD_NAME, worker_of
from headworks.model.stage.specs import StageSpec
from headworks.stage import assemble, delivery
from headworks.stage.delivery import Delivery
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, START
from headworks.streams.kafka.connection import SCHEME
from headworks.streams.log.record_batch import Record
from support.waiting import TIMEOUT_S


class StageProcess:
    """A restartable stage process."""

    def __init__(self, folder: Path, bootstrap: str, spec: StageSpec, name: str = "stage") -> None:
        self._folder, self._spec = folder, spec
        self.env = {"HEADWORKS_BOOTSTRAP": bootstrap, "HEADWORKS_APP": "main", "HEADWORKS_UNIT": name}
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start or restart the process."""
        env = {**os.environ, **self.env, "HEADWORKS_STAGE": msgspec.json.encode(self._spec).decode()}
        with (self._folder / "stage.log").open("ab") as log:
            command = (sys.executable, "-m", "headworks.stage")
            self.process = subprocess.Popen(command, cwd=self._folder, env=env, stdout=log, stderr=log)

    def end(self, how: int = signal.SIGTERM) -> int:
        """Stop the process and return its exit status."""
        assert self.process is not None
        self.process.send_signal(how)
        code = self.process.wait(TIMEOUT_S)
        self.process = None
        return code

    def log(self) -> str:
        return (self._folder / "stage.log").read_text()


def running_process(pid: int) -> int | None:
    """The process that runs the threads of the stage with this PID: itself or its worker. None during a handover."""
    worker = worker_of(pid)
    if worker is None:
        return pid if psutil.Process(pid).num_threads() > 1 else None
    return worker if f"{THREAD_NAME}{pid}" in thread_ticks(worker) else None


@contextmanager
def running_stage(
    folder: Path, bootstrap: str, spec: StageSpec, name: str = "stage", **env: str
) -> Iterator[StageProcess]:
    """Run a stage until the block exits."""
    stage = StageProcess(folder, bootstrap, spec, name)
    stage.env |= env
    stage.start()
    try:
        yield stage
    finally:
        if stage.process is not None:
            stage.end(signal.SIGKILL)


@contextmanager
def stages_by_hand(bootstrap: str, patch: pytest.MonkeyPatch) -> Iterator[Callable[..., Delivery]]:
    """A factory for the delivery of a new stage process. The test runs its steps, which never block."""
    deliveries = list[Delivery]()

    def process(spec: StageSpec, number: int = 1) -> Delivery:
        deliveries.extend(assemble.deliveries_of(spec, number, threading.Event()))
        return deliveries[-1]

    for name, value in (("BOOTSTRAP", bootstrap), ("APP", "main"), ("UNIT", f"s{uuid.uuid4().hex[:8]}")):
        patch.setenv(f"HEADWORKS_{name}", value)
    patch.setattr(assemble, "REQUEST_TIMEOUT_S", 0.0)
    patch.setattr(delivery, "READ_S", 0.0)
    without_window_delays(patch)
    patch.setattr(assemble, "connect", lambda place, patience_s: connect(place.removeprefix(SCHEME), patience_s))
    try:
        yield process
    finally:
        for opened in deliveries:
            opened._close()


def without_window_delays(patch: pytest.MonkeyPatch) -> None:
    """Let barriers advance in every step."""
    for name in ("SETTLE_S", "BACKFILL_SETTLE_S", "HANDOVER_CHECK_S"):
        patch.setattr(f"headworks.stage.windowing.window_delivery.{name}", 0.0)
    for name in ("barrier.CHECK_S_MAX", "barrier_responder.POLL_S_MIN", "barrier_responder.POLL_S_MAX"):
        patch.setattr(f"headworks.stage.windowing.{name}", 0.0)


def catch_up(one: Delivery) -> Delivery:
    """Open the delivery, and write all available records."""
    one._open()
    while any(one._source.behind(one._positions).values()):
        one._step()
    one._target.flush()
    return one


def produce(bootstrap: str, topic: str, values: Sequence[Mapping[str, Any]], key: str = "key") -> None:
    """Write values as JSON. Each key is the field of that name."""
    with connect(bootstrap) as client:
        records = [Record(str(value.get(key, "")).encode(), json.dumps(value).encode()) for value in values]
        client.producer().append(topic, records)


def consume(bootstrap: str, topic: str) -> list[tuple[int, Record]]:
    """All committed records of a topic, with their partitions; nothing when there is no such topic."""
    with connect(bootstrap) as client:
        metadata = client.topics().get(topic)
        if metadata is None:
            return []
        places = [(topic, part.number) for part in metadata.partitions]
        at, ends = client.offsets(places, START), client.offsets(places, END)
        records = []
        while any(at[topic_partition] < ends[topic_partition] for topic_partition in places):
            for batch in client.fetch(
                {
                    topic_partition: at[topic_partition]
                    for topic_partition in places
                    if at[topic_partition] < ends[topic_partition]
                },
                100,
            ):
                records += [(batch.partition, record) for record in batch.records]
                at[batch.topic, batch.partition] = batch.following
        return records


def values(bootstrap: str, topic: str) -> list[Any]:
    return [json.loads(record.value or b"null") for _, record in consume(bootstrap, topic)]
