"""Changes that share a batch become the same records as changes that arrive alone."""

from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any

import msgspec
import pytest
from asyncua import ua

from headworks.connectors.opcua.runtime.change_records import ChangeColumns
from headworks.connectors.opcua.runtime.session import Circumstances, decode, stored_value
from headworks.connectors.opcua.runtime.subscription import Updates
from headworks.connectors.opcua.runtime.variables import Variable
from headworks.records.event_order import HISTORICAL
from headworks.stage.signals.device_time import stamp
from headworks.streams.log.record_batch import Record
from support.opcua_reader import Reader

NOW = datetime(2027, 1, 15, tzinfo=UTC)
TIMES = (None, datetime(1999, 1, 1, tzinfo=UTC), *(NOW + timedelta(seconds=s) for s in (0, -0.1, -90, 90, 400)))
VALUES = (1.5, -0.0, 7, True, 2**63 + 1, "on", '}\n"é', None)
STATUSES = ("Good", "Good", "GoodClamped", "UncertainInitialValue", "BadNotConnected")
NOW_MS = int(NOW.timestamp() * 1000)
Row = tuple[Variable, Any, Circumstances, bool]


def generated_rows() -> list[Row]:
    chance = Random(0)
    variables = [Variable(f"v{n}", f"i={n}", "", {"unit": "bar"} if n % 2 else {}) for n in range(4)]
    rows, circumstances = [], [STATUSES[0], NOW, True]
    for _ in range(1000):
        changed = chance.randrange(12)  # otherwise they stay the same
        if changed < len(circumstances):
            circumstances[changed] = chance.choice((STATUSES, TIMES, (True, False))[changed])
        status, source_time, is_change = circumstances
        rows.append((chance.choice(variables), chance.choice(VALUES), Circumstances(status, source_time), is_change))
    return rows


def records_of(batch_size: int) -> tuple[list[Record], list[str]]:
    """With the warning after every 100 records."""
    source, rows = Reader("opc.tcp://127.0.0.1:4840", {}).source, generated_rows()
    records, warnings = [], []
    for start in range(0, len(rows), batch_size):
        updates = Updates._make(map(list, zip(*rows[start : start + batch_size], strict=True)))
        records += source._records(ChangeColumns(updates, NOW_MS))
        if (start + batch_size) % 100 == 0:
            warnings.append(source.current_warning())
    return records, warnings


def test_the_size_of_a_batch_changes_no_record() -> None:
    records, warnings = records_of(100)
    assert (records, warnings) == records_of(4) == records_of(1)
    assert len({record.headers for record in records}) > 1  # some are out of order
    assert len(set(warnings)) > 1


def test_the_bad_variables_follow_the_readings_and_the_list() -> None:
    subscription, rows = Reader("opc.tcp://127.0.0.1:4840", {}).source._subscription, generated_rows()
    variables, chance = list({row[0].name: row[0] for row in rows}.values()), Random(0)
    for start in range(0, len(rows), 5):
        if chance.random() < 0.2:
            subscription._list(chance.sample(variables, 3))
        subscription._record(Updates._make(map(list, zip(*rows[start : start + 5], strict=True))))
        expected = [item for item in subscription.variables if item.latest and item.latest.quality == "bad"]
        assert subscription.bad_variables == expected


def test_a_record_is_the_json_of_its_fields() -> None:
    records = [record for record in records_of(100)[0] if HISTORICAL not in record.headers]
    for record, (variable, raw, circumstances, is_change) in zip(records, generated_rows(), strict=True):
        value, (status, source_time, _), quality = stored_value(raw), circumstances, circumstances.quality
        fields = {"value": None, "text": value} if isinstance(value, str) else {"value": value, "text": None}
        fields |= {"quality": quality, "status": status, "source_time": source_time}
        has_device_time = source_time and is_change and quality != "bad"
        time_ms, _ = stamp(fields, round(source_time.timestamp() * 1000) if has_device_time else NOW_MS, NOW_MS)
        assert (record.key, record.value) == (variable.name.encode(), msgspec.json.encode(fields | variable.columns))
        assert record.timestamp_ms == time_ms or (time_ms, record.timestamp_ms) == (NOW_MS - 100, NOW_MS)


def test_a_change_does_not_precede_the_first_value_that_came_before_it() -> None:
    variable, times = Variable("level", "i=1", "", {}), [NOW + timedelta(seconds=s) for s in (-900, -0.3, 0.2)]
    updates = Updates([variable] * 3, [1.0, 2.0, 3.0], [Circumstances("Good", at) for at in times], [False, True, True])
    records = ChangeColumns(updates, NOW_MS).frame((), 0.0)
    assert [(record.timestamp_ms - NOW_MS, record.headers) for record in records] == [(0, ()), (0, ()), (200, ())]


@pytest.mark.parametrize(
    ("uri", "server", "expected"),
    [
        (None, 0, 'null,"ServerIndex":0'),
        ('urn:"a"', 0, r'"urn:\"a\"","ServerIndex":null'),
        ("urn:a", 3, '"urn:a","ServerIndex":3'),
    ],
)
def test_an_expanded_node_id_has_the_text_of_0_5_0(uri: str | None, server: int, expected: str) -> None:
    node_id, kind = ua.ExpandedNodeId(5, 2, ua.NodeIdType.FourByte, uri, server), ua.VariantType.ExpandedNodeId
    text = f'{{"Identifier":5,"NamespaceIndex":2,"NodeIdType":1,"NamespaceUri":{expected}}}'
    assert decode(ua.DataValue(ua.Variant(node_id, kind))).value == text
    assert decode(ua.DataValue(ua.Variant([node_id] * 2, kind))).value == f"[{text},{text}]"
