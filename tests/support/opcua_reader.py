"""Collects the records of an OPC UA source, and interrupts its connection."""

import asyncio
import json
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from typing import Any

from asyncua.sync import ThreadLoop

from headworks.model.stage.specs import StageSpec
from headworks.streams.log.record_batch import Record
from support.relay import Relay, relay
from support.routes import source_at
from support.waiting import until, wait_for

RUNTIME = "headworks.connectors.opcua.runtime"


class Reader:
    """A source with its incidents, and the readings of each variable. `time` is a record's timestamp."""

    def __init__(self, address: str, fields: dict[str, str], tags: str = "") -> None:
        self.incidents = list[str]()
        spec = StageSpec(address, ("out",), fields=tuple(fields.items()), tags=tags)
        self.source = source_at(address, spec=spec, report=self.incidents.append, stage_name="plc")
        self.readings: dict[str, list[dict[str, Any]]] = defaultdict(list)
        self.records = list[Record]()

    def until(self, condition: Callable[[], object], what: str = "") -> None:
        def holds() -> object:
            for record in self.source.receive(0.05):
                self.records.append(record)
                self.readings[record.key.decode()].append(json.loads(record.value) | {"time": record.timestamp_ms})
            return condition()

        wait_for(holds, what)

    def expect(self, name: str, **fields: object) -> dict[str, Any]:
        self.until(lambda: fields.items() <= self.readings[name][-1].items(), f"{name} to have {fields}")
        return self.readings[name][-1]

    def observe(self, duration_s: float) -> None:
        """Receive for the length of an outage, or until a timeout that faulty code would reach."""
        end = time.monotonic() + duration_s
        self.until(lambda: time.monotonic() >= end)

    def values(self, name: str) -> list[Any]:
        return [reading["value"] for reading in self.readings[name]]


Read = Callable[..., Reader]


@contextmanager
def threaded_relay(port: int) -> Iterator[tuple[Relay, Callable[..., object]]]:
    """A relay, and a function that calls its methods in its thread."""

    async def call(method: Callable[..., object], *arguments: object) -> None:
        method(*arguments)

    stack = AsyncExitStack()
    with ThreadLoop() as thread:
        running = thread.post(stack.enter_async_context(relay(port)))
        try:
            yield running, lambda *arguments: thread.post(call(*arguments))
        finally:
            thread.post(stack.aclose())
            thread.post(until(lambda: len(asyncio.all_tasks()) == 1, "the relay's connections to end"))
