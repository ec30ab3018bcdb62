"""Sources of devices: one whose rounds a test starts one by one, and one that runs by itself."""

import asyncio
import json
import time
from contextlib import contextmanager

from headworks.model.signals.writes import WRITE_S_MAX, FieldWrite
from headworks.model.stage.specs import StageSpec
from support.routes import source_at
from support.waiting import wait_for

DEVICE = "plc"


class SteppedSource:
    """Sessions stay open between the rounds."""

    def __init__(self, address, **fields):
        self._source = source_at(address, spec=StageSpec(address, ("out",), fields=tuple(fields.items())))
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)

    @property
    def warning(self):
        return self._source.current_warning()

    def poll(self):
        source = self._source
        for line in source._lines:
            self._runner.run(line.poll(source._add))
        records = source._records
        source._flush()
        return records

    def values(self):
        return [json.loads(record.value) for record in self.poll()]

    def sample(self):
        self._runner.run(self._source._disconnect())
        return self._source.sample()

    def close(self):
        with self._runner:
            self._runner.run(self._source._disconnect())


class RunningSource:
    """A source that collects in its own thread, as in a stage."""

    def __init__(self, source):
        self.source = source

    def write(self, field, value, *, device=DEVICE, within_s=WRITE_S_MAX, **options):
        return self.source.write(FieldWrite(device, field, value, time.monotonic() + within_s, **options))

    def next_values(self):
        """The values of a record that is collected after this call."""
        self.source.receive(0)
        return json.loads(wait_for(lambda: self.source.receive(0.1), "a record")[-1].value)


@contextmanager
def running_source(address, **fields):
    """Yields after the first record. `address` must have options."""
    address = f"{address}&name={DEVICE}"
    source = source_at(address, spec=StageSpec(address, ("out",), fields=tuple(fields.items())))
    try:
        wait_for(lambda: source.receive(0.1), "the first record")
        yield RunningSource(source)
    finally:
        source.close()
