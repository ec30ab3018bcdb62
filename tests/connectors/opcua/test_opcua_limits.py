"""Limits, revisions and sequence numbers, with faults injected between the source and asyncua's server."""

import asyncio
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any

import pytest
from asyncua import ua
from asyncua.server.address_space import ViewService
from asyncua.server.internal_subscription import InternalSubscription
from asyncua.server.monitored_item_service import MonitoredItemService
from asyncua.server.uaprocessor import UaProcessor

from headworks.connectors.opcua.runtime.limits import OperationLimit
from headworks.connectors.opcua.runtime.publishing import NUMBER_MAX, MessageSequence
from headworks.connectors.opcua.runtime.revisions import Timing, describe, revised_s
from support.opcua import NAMESPACE, add_folder, add_variable, opcua_server
from support.opcua_reader import RUNTIME, Read, Reader, threaded_relay
from support.ports import free_port

_numbers = count()


class Plc:
    """A new variable in the shared server."""

    def __init__(self, port: int, server: Any) -> None:
        self.port, self.server = port, server
        self.node_id = f"ns=2;s=Count{next(_numbers)}"
        self.write = add_variable(server.nodes.objects, self.node_id, "Count", 0).write_value

    @property
    def subscription(self) -> Any:
        subscriptions = self.server.aio_obj.iserver.subscription_service.subscriptions
        return subscriptions[max(subscriptions)]

    def subscribe(self, read: Read, port: int = 0) -> Reader:
        reader = read(port or self.port, count=self.node_id)
        reader.expect("count", value=0)
        reader.until(self.is_acknowledged)
        return reader

    def is_acknowledged(self) -> bool:
        return not self.subscription._not_acknowledged_results


@pytest.fixture(scope="module")
def shared_server() -> Iterator[tuple[int, Any]]:
    with opcua_server(port := free_port()) as server:
        yield port, server


@pytest.fixture
def plc(shared_server: tuple[int, Any], monkeypatch: pytest.MonkeyPatch) -> Plc:
    monkeypatch.setattr(f"{RUNTIME}.monitored_items.KEEP_ALIVE_S", 0.2)
    monkeypatch.setattr(f"{RUNTIME}.subscription.RESUME_S", 50)
    return Plc(*shared_server)


def lose_messages(monkeypatch: pytest.MonkeyPatch, numbers: set[int]) -> None:
    """Send a timeout instead of these messages, and remove each from the set."""
    send = UaProcessor.send_response

    def lossy(processor: Any, handle: int, header: Any, response: Any, *rest: Any) -> None:
        message = response.Parameters.NotificationMessage if isinstance(response, ua.PublishResponse) else None
        if message and message.NotificationData and message.SequenceNumber in numbers:
            numbers.remove(message.SequenceNumber)
            response = ua.ServiceFault()
            response.ResponseHeader.ServiceResult = ua.StatusCode(ua.StatusCodes.BadTimeout)
        send(processor, handle, header, response, *rest)

    monkeypatch.setattr(UaProcessor, "send_response", lossy)


def test_sequence_numbers_wrap_around_to_one() -> None:
    sequence = MessageSequence(NUMBER_MAX)
    assert [sequence.missing_before(number) for number in (NUMBER_MAX - 1, NUMBER_MAX, 1, 2)] == [0, 0, 1, 2]
    assert sequence.accept(NUMBER_MAX) and sequence.expected == 1


def test_only_a_republished_message_is_a_duplicate() -> None:
    sequence = MessageSequence()
    sequence.accept_republished()
    sequence.accept_republished()
    assert [sequence.accept(number) for number in (1, 3, 2, 1)] == [False, True, False, True]
    assert sequence.expected == 2


def test_a_keep_alive_reveals_a_lost_message(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    lose_messages(monkeypatch, lost := {1, 2})
    reader = plc.subscribe(read)
    for value in (1, 2):
        plc.write(value)
        reader.expect("count", value=value)
    reader.until(plc.is_acknowledged)
    assert reader.values("count") == [0, 1, 2] and not lost


def test_lost_messages_are_delivered_before_the_next(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{RUNTIME}.monitored_items.KEEP_ALIVE_S", 200)
    lose_messages(monkeypatch, lost := {2, 3})
    reader = plc.subscribe(read)
    plc.write(1)
    reader.until(lambda: lost == {3})
    plc.write(2)
    reader.until(lambda: not lost)
    plc.write(3)
    reader.expect("count", value=3)
    assert reader.values("count") == [0, 1, 2, 3]


def test_a_message_that_was_overtaken_is_delivered_once(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    reader = plc.subscribe(read)
    pop, delayed = InternalSubscription._pop_publish_result, list[Any]()

    def keep_alive_first(subscription: Any) -> Any:
        if delayed:
            return delayed.pop()
        result = pop(subscription)
        if not result.NotificationMessage.NotificationData:
            return result
        delayed.append(result)
        return pop(subscription)

    monkeypatch.setattr(plc.subscription, "_pop_publish_result", partial(keep_alive_first, plc.subscription))
    for value in (1, 2):
        plc.write(value)
        reader.expect("count", value=value)
    assert reader.values("count") == [0, 1, 2]


def test_a_message_that_cannot_be_republished_is_a_gap(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    lose_messages(monkeypatch, {2})
    reader = plc.subscribe(read)
    plc.subscription._no_acks_limit = 0
    plc.write(1)
    reader.expect("count", value=1)
    assert reader.values("count") == [0, None, 1]
    assert reader.source.missed.totals == {"lost_notifications": 1}


@pytest.mark.parametrize("direction", ["requests", "answers"])
def test_a_session_is_resumed(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch, direction: str) -> None:
    """The old connection loses either an acknowledgement or a message."""
    monkeypatch.setattr(f"{RUNTIME}.monitored_items.KEEP_ALIVE_S", 200)
    with threaded_relay(plc.port) as (relay, call):
        reader = plc.subscribe(read, relay.port)
        call(relay.hold, direction)
        plc.write(1)
        reader.until(lambda: not plc.is_acknowledged())
        if direction == "requests":
            reader.expect("count", value=1)
        call(relay.cut)
        reader.until(lambda: "cannot read" in reader.source.warning)
        call(relay.restore)
        reader.until(plc.is_acknowledged)
        plc.write(2)
        reader.expect("count", value=2)
        assert reader.values("count") == [0, 1, 2]


def test_a_long_outage_is_recorded_from_its_start(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{RUNTIME}.subscription.RESUME_S", 2)
    with threaded_relay(plc.port) as (relay, call):
        reader = plc.subscribe(read, relay.port)
        call(relay.cut)
        assert reader.expect("count", status="BadNotConnected")["time"] < (time.time() - 1) * 1000


def test_a_queue_of_one_bridges_no_interruption(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MonitoredItemService, "_revise_queue_size", lambda *_: 1)
    with threaded_relay(plc.port) as (relay, call):
        reader = plc.subscribe(read, relay.port)
        call(relay.cut)
        call(relay.restore)
        reader.until(lambda: reader.values("count") == [0, None, 0])
        assert "a queue size of 1 instead of 1,000 for count" in reader.source.advice


def test_missing_keep_alives_end_the_session(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"{RUNTIME}.subscription.CHECK_S", 0.2)
    reader = plc.subscribe(read)
    monkeypatch.setattr(InternalSubscription, "has_published_results", lambda _: False)
    monkeypatch.setattr(f"{RUNTIME}.publishing.TIMEOUT_S", 0)
    reader.until(lambda: "stopped publishing" in reader.source.warning)
    reader.expect("count", status="BadNotConnected")


def test_a_full_subscription_is_followed_by_another(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    create = MonitoredItemService._create_data_change_monitored_item

    async def at_most_two(service: Any, *arguments: Any) -> Any:
        if len(service._monitored_items) == 2:
            return ua.MonitoredItemCreateResult(ua.StatusCode(ua.StatusCodes.BadTooManyMonitoredItems))
        return await create(service, *arguments)

    monkeypatch.setattr(MonitoredItemService, "_create_data_change_monitored_item", at_most_two)
    reader = read(plc.port, **{name: Plc(plc.port, plc.server).node_id for name in "abcde"})
    reader.until(lambda: len(reader.readings) == 5 and "uses 3 subscriptions" in reader.source.advice)
    assert [reader.values(name) for name in "abcde"] == [[0]] * 5


def test_references_with_expanded_node_ids(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    """A namespace URI beside the index is ignored, and a node of another server is skipped."""
    browse = ViewService._browse

    def expanded(reference: ua.ReferenceDescription) -> ua.ReferenceDescription:
        node_id, server_index = reference.NodeId, int(reference.BrowseName.Name == "Remote")
        target = ua.ExpandedNodeId(node_id.Identifier, node_id.NamespaceIndex, None, NAMESPACE, server_index)
        return replace(reference, NodeId=target)

    def expanding(service: Any, description: Any) -> Any:
        result = browse(service, description)
        return replace(result, References=list(map(expanded, result.References)))

    cell = add_folder(plc.server.nodes.objects, "ns=2;s=Cell", "Cell")
    cell.add_variable(2, "Local", 1)
    cell.add_variable(2, "Remote", 2)
    monkeypatch.setattr(ViewService, "_browse", expanding)
    reader = read(plc.port, "&subtree=s=Cell")
    assert [record.key for record in asyncio.run(reader.source.read_once()).records] == [b"Local"]


def test_an_unlisted_folder_keeps_its_variables(plc: Plc, read: Read, monkeypatch: pytest.MonkeyPatch) -> None:
    browse, failures = ViewService._browse, [ua.StatusCodes.BadNoContinuationPoints]

    def failing(service: Any, description: Any) -> Any:
        if failures and description.NodeId.Identifier == "Pump":
            return ua.BrowseResult(ua.StatusCode(failures.pop()))
        return browse(service, description)

    line = add_folder(plc.server.nodes.objects, "ns=2;s=Line", "Line")
    line.add_variable(2, "Mode", 1)
    speed = add_folder(line, "ns=2;s=Pump", "Pump").add_variable(2, "Speed", 900)
    monkeypatch.setattr(ViewService, "_browse", failing)
    monkeypatch.setattr(f"{RUNTIME}.subscription.CHECK_S", 0.2)
    monkeypatch.setattr(f"{RUNTIME}.subscription.BROWSE_S", 0.1)
    reader = read(plc.port, "&subtree=s=Line")
    assert len(asyncio.run(reader.source.read_once()).records) == 2, "a failure is retried"
    reader.expect("Pump.Speed", value=900)
    failures += [ua.StatusCodes.BadOutOfMemory] * 10_000
    reader.until(lambda: reader.source.warning == "cannot list the variables in /Pump (BadOutOfMemory)")
    speed.write_value(950)
    reader.expect("Pump.Speed", value=950)
    failures.clear()
    reader.until(lambda: not reader.source.warning)


def test_rejected_requests_are_split() -> None:
    async def request(batch: list[int]) -> list[int]:
        if len(batch) > 30:
            raise ua.UaStatusCodeError(ua.StatusCodes.BadTooManyOperations)
        if 7 in batch:
            raise ua.UaStatusCodeError(ua.StatusCodes.BadResponseTooLarge)
        return [number for number in batch if number >= 0]

    limit, too_large = OperationLimit(), ua.StatusCode(ua.StatusCodes.BadResponseTooLarge)
    assert asyncio.run(limit.send(range(230), request)) == [*range(7), too_large, *range(8, 230)]
    assert limit.size == 25
    with pytest.raises(ua.UaError, match="1 results for 2 operations"):
        asyncio.run(limit.send([1, -1], request))


@pytest.mark.parametrize(
    ("options", "granted", "warning", "advice"),
    [
        ({}, Timing(1, 1, 1000), "", ""),
        ({}, Timing(60, 1, 1000), "", "a sampling interval of 1m instead of 1s for level"),
        ({}, Timing(1, 1.008, 1), "", "a queue size of 1 instead of 1,000 for level"),
        ({"every": "100ms"}, Timing(0.1, 3, 30), "", "a publishing interval of 3s instead of 100ms"),
        ({"every": "100ms"}, Timing(0.1, 3, 20), "set `every=3s`", ""),
        ({"sample": "200ms"}, Timing(1, 0.2, 1), "rows repeat old values; set `sample=1s`", ""),
        ({"sample": "10s"}, Timing(1, 5, 1), "", "a publishing interval of 5s instead of 1s"),
    ],
)
def test_a_revision_is_a_warning_only_if_it_harms_the_data(
    options: dict[str, str], granted: Timing, warning: str, advice: str
) -> None:
    for text, expected in zip(describe(options, {granted: ["level"]}, []), (warning, advice), strict=True):
        assert expected in text if expected else not text


def test_a_meaningless_revised_interval_is_ignored() -> None:
    assert {revised_s(revised_ms, 0.07) for revised_ms in (0, -1, 70, float("nan"), float("inf"))} == {0.07}
