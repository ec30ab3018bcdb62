"""A polled source whose rounds a test starts one by one."""

import asyncio
import json

from headworks.model.stage.specs import StageSpec
from support.routes import source_at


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
