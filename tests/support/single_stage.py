"""A source topic, a target topic and the processes of one stage between them, whose steps a test runs by hand."""

import uuid

from msgspec.structs import replace

from headworks.model.stage.specs import StageSpec
from support.stages import catch_up, produce, values

SUM = "select n + coalesce(last_output.sum, 0) as sum, note from records"


class SingleStage:
    def __init__(self, address, client, process):
        self.address, self.client, self.process = address, client, process
        self.source, self.target = (f"t{uuid.uuid4().hex[:8]}" for _ in range(2))
        self.spec = StageSpec(self.source, (self.target,), SUM)
        client.create_topic(self.source, 1, {})

    def send(self, *numbers, key="a", **fields):
        produce(self.address, self.source, [{"key": key, "n": n, **fields} for n in numbers])

    def run(self, **changes):
        return catch_up(self.process(replace(self.spec, **changes)))

    def output(self, field="sum"):
        return [value[field] for value in values(self.address, self.target)]
