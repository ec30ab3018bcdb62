"""The named values that follow from the records of a subscription are those that it would stream."""

from datetime import UTC, datetime, timedelta

from headworks.connectors.opcua.runtime.session import Circumstances
from headworks.connectors.opcua.runtime.subscription import Updates
from headworks.model.stage.specs import StageSpec
from support.routes import source_at

VALUES = {"level": 1.5, "whole": 2.0, "count": 1, "run": True, "total": 2**60 + 1, "lot": "7", "failed": None}


def test_records_have_the_values_of_the_stream() -> None:
    address = "opc.tcp://127.0.0.1:1?name=plc"
    fields = tuple((name, f"ns=2;s={name}") for name in VALUES)
    source = source_at(address, spec=StageSpec(address, ("out",), fields=fields))
    source_time = datetime.now(UTC) - timedelta(seconds=3)
    statuses = ["Uncertain", *["Good"] * 5, "BadSensorFailure"]
    circumstances = [Circumstances(status, source_time) for status in statuses]
    source._on_updates(Updates(source._subscription.variables, [*VALUES.values()], circumstances, [True] * 7), 0.0)
    ((_, streamed),) = source.named_values._held
    derived = [
        (name, *reading)
        for record in source._take_batch()
        for name, reading in source.named_values.naming.readings(record.key.decode(), record.value, 0).items()
    ]
    assert repr(derived) == repr(list(streamed().rows()))
    assert [(name, value) for name, value, _, _ in derived] == [(f"plc.{key}", value) for key, value in VALUES.items()]
