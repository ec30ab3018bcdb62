"""The unit API as a WebSocket, `/v1/self/channel`, for programs that send many messages or need notifications.

Messages are JSON objects with a `type`, at most 64 KiB each. A unit sends:

    {"type": "hello", "after": n}                               sent first; replays the pushes after n
    {"type": "ready"}   {"type": "status", "text": "…"}   {"type": "health", "ok": false, "detail": "…"}
    {"type": "values", "values": [["plc.level", 1.62, 1789.5, "good"], …]}
    {"type": "columns", "names": […], "values": […], "times": […], "qualities": "good"}       the same, for stages
    {"type": "report", "id": "…", "report": "…", "base64": false}
    {"type": "watch", "values": ["plc.*"], "shared": ["recipes"], "events": true}
    {"type": "dropped", "count": n}                             readings dropped from the unit's own buffer
    {"type": "targets", "targets": [{…}]}                       a stage: as in GET /v1/stages
    {"type": "rules", "rules": [["token", 1789.5, {…}], …]}     the progress of the alert rules of one topic

and receives:

    {"type": "hello", "run": "main/web#3"}
    {"type": "push", "push": {"seq": 7, "kind": "drain", "at": 1789.5, "data": {…}, "by": "root"}}
    {"type": "write", "write": {…}}                             for a device, if the `hello` of a stage had `writes`
    {"type": "kept", "id": "…"}                                 the report is on disk
    {"type": "values", "values": [{…}], "lost": 0}              as in GET /v1/values
    {"type": "shared", "name": "recipes", "last_update": …, "last_update_by": "…", "headers_version": 1}
    {"type": "event", "event": {…}}                             an event from the platform's history
    {"type": "lost", "count": n}                                `shared` and `event` messages that were dropped
    {"type": "error", "error": {…}}                             the unit's last message was rejected

Each unit has its own connection and bounded queues, and is read only as fast as its readings are processed, so one that
floods or stops reading cannot delay the others. `self.py` is the plain HTTP equivalent.
"""

import base64
import binascii
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec
from starlette.websockets import WebSocket

from headworks.errors import Error, Refused, Unavailable
from headworks.model.alarms.rules import RuleProgress
from headworks.model.events import HistoryEvent
from headworks.model.stage.specs import TargetState
from headworks.system.api.context import ApiContext
from headworks.system.api.request_body import unit_of
from headworks.system.api.signals.given_values import salvage_readings
from headworks.system.api.websocket import WebSocketConnection
from headworks.system.unit_data import unit_reports
from headworks.system.unit_data.shared_data import Head
from headworks.system.unit_data.unit_data import CallingRun
from headworks.values import Reading, SetResult, Watch
from headworks.values.types import ReadingColumns

VALUES_BATCH_MAX = 200
CONNECTIONS_MAX = 16  # per run


class HelloMessage(msgspec.Struct, frozen=True, tag="hello"):
    """The first message. The reply repeats `columns`, which shows that this version accepts a `ColumnsMessage`."""

    after: int = 0
    columns: bool = False
    writes: bool = False


class ReadyMessage(msgspec.Struct, frozen=True, tag="ready"):
    """The unit is ready."""


class StatusMessage(msgspec.Struct, frozen=True, tag="status"):
    """The unit's status text."""

    text: str


class HealthMessage(msgspec.Struct, frozen=True, tag="health"):
    """The unit's self-reported health."""

    ok: bool
    detail: str = ""


class ValuesMessage(msgspec.Struct, frozen=True, tag="values"):
    """A batch of readings."""

    values: list[Reading]


class ColumnsMessage(ReadingColumns, frozen=True, tag="columns"):
    """A batch of readings in columns."""


class ReportMessage(msgspec.Struct, frozen=True, tag="report"):
    """A report for `reports.json`."""

    id: str
    report: str
    base64: bool = False


class WatchMessage(msgspec.Struct, frozen=True, tag="watch"):
    """Replaces the unit's subscriptions."""

    values: list[str] = []
    shared: list[str] = []
    events: bool = False


class DroppedMessage(msgspec.Struct, frozen=True, tag="dropped"):
    """Readings that were lost before they were sent."""

    count: int


class TargetsMessage(msgspec.Struct, frozen=True, tag="targets"):
    """A stage's progress on each target."""

    targets: list[TargetState]


class RulesMessage(msgspec.Struct, frozen=True, tag="rules"):
    """The progress of several alert rules, which one of them sends."""

    rules: list[RuleProgress]


_decoder = msgspec.json.Decoder(
    HelloMessage
    | ReadyMessage
    | StatusMessage
    | HealthMessage
    | ValuesMessage
    | ColumnsMessage
    | ReportMessage
    | WatchMessage
    | DroppedMessage
    | TargetsMessage
    | RulesMessage
)


class UnitConnection(WebSocketConnection):
    """The WebSocket connection of one run."""

    def __init__(self, context: ApiContext, socket: WebSocket, caller: CallingRun) -> None:
        super().__init__(context, socket)
        self._caller, self._unit_data = caller, context.unit_data
        self._after = -1  # until the hello message arrives
        self._watch: Watch | None = None
        self._subscription = WatchMessage()

    async def run(self) -> None:
        """Serve the connection until it closes."""
        self._unit_data.tables.on_change.append(self._on_shared)
        try:
            await super().run()
        finally:
            self._unit_data.tables.on_change.remove(self._on_shared)
            self._unit_data.writes.disconnect(self._caller.run, self.send)
            if self._watch is not None:
                self._watch.close()

    async def handle(self, text: str | bytes) -> None:
        """Decode and dispatch a message."""
        try:
            message = _decoder.decode(text)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            if (parsed := salvage_readings(text)) is None:
                raise Refused(f"cannot parse the message: {error}", code="bad_message") from None
            await self._set_values(*parsed)
        else:
            await self._dispatch(message)

    async def _dispatch(self, message: Any) -> None:
        match message:
            case ValuesMessage(values):
                await self._set_values(values, {})
            case ColumnsMessage(names):
                _check(await self._unit_data.values.set_columns(message, self._caller.instance), len(names), {})
            case StatusMessage(text):
                self._unit_data.status(self._caller, text)
            case ReadyMessage():
                self._unit_data.ready(self._caller)
            case HealthMessage(ok, detail):
                self._unit_data.health(self._caller, ok, detail)
            case ReportMessage():
                await self._report(message)
            case WatchMessage():
                await self._follow(message)
            case DroppedMessage(count):
                self._unit_data.dropped += max(0, count)
            case TargetsMessage(targets):
                self._unit_data.record_targets(self._caller, targets)
            case RulesMessage(rules):
                self._unit_data.record_rule_progress(rules)
            case HelloMessage(after, columns, writes):
                if writes:
                    self._unit_data.writes.connect(self._caller.run, self.send)
                is_new, self._after = self._after < 0, max(0, after)
                await self.send({"type": "hello", "run": self._caller.run} | ({"columns": True} if columns else {}))
                if is_new:
                    self.start_task(self._send_pushes)

    async def _set_values(self, readings: Sequence[Reading], unread: dict[str, str]) -> None:
        _check(await self._unit_data.values.set(readings, self._caller.instance), len(readings), unread)

    async def _report(self, message: ReportMessage) -> None:
        try:
            data = base64.b64decode(message.report, validate=True) if message.base64 else message.report.encode()
        except binascii.Error, ValueError:
            raise Refused("cannot decode the report: invalid base64") from None
        report = unit_reports.reported(data, self._caller.run, self._context.clock.now().wall, message.id[:100])
        await self._unit_data.reporter.write(self._caller.instance, report)
        await self.send({"type": "kept", "id": message.id})

    async def _follow(self, subscription: WatchMessage) -> None:
        self._subscription = subscription
        if self._watch is not None:
            self._watch.close()
            self._watch = None
        if subscription.values:
            watch = self._watch = await self._unit_data.values.watch(subscription.values)
            self.start_task(lambda: self._send_values(watch))

    async def _send_pushes(self) -> None:
        while not self._unit_data.over:  # after that, the event stays set and the loop would never yield
            changed = self._unit_data.pushes.changed(self._caller.run)
            run = self._unit_data.run_of(self._caller)
            for push in self._unit_data.pushes.after(
                self._context.controller.state, run, self._after, self._context.clock.now()
            ):
                await self.send({"type": "push", "push": push})
                self._after = push.seq
            await changed.wait()

    async def _send_values(self, watch: Watch) -> None:
        while watch is self._watch:
            changes = await watch.next()
            for first in range(0, max(1, len(changes.values)), VALUES_BATCH_MAX):
                part = changes.values[first : first + VALUES_BATCH_MAX]
                await self.send({"type": "values", "values": part, "lost": 0 if first else changes.lost})

    async def updates(self, lost: int) -> list[dict[str, Any]]:
        """Return a `lost` message if any messages were dropped."""
        return [{"type": "lost", "count": lost}] if lost else []

    def wants(self, note: HistoryEvent) -> bool:
        """Whether the unit has subscribed to events."""
        return self._subscription.events

    def _on_shared(self, app: str, name: str, head: Head) -> None:
        if app == self._caller.app and name in self._subscription.shared:
            update = {"last_update": head.last_update, "last_update_by": head.last_update_by}
            self.put({"type": "shared", "name": name, **update, "headers_version": head.headers_version})


def _check(written: SetResult, given_count: int, unread: dict[str, str]) -> None:
    """If any readings were rejected, raise an error with their count and the first reason."""
    if refused := {**unread, **written.refused}:
        name, reason = next(iter(refused.items()))
        count = given_count - written.taken + len(unread)
        text = f"cannot accept {count} values, including {name!r}: {reason}"
        raise Refused(text, code="values", count=count, name=name, why=reason)


def endpoint(context: ApiContext) -> Callable[[WebSocket], Awaitable[None]]:
    """Create the handler for /v1/self/channel."""
    connections = Counter[str]()  # by run

    async def channel(socket: WebSocket) -> None:
        try:
            caller = unit_of(context, socket)
            if connections[caller.run] >= CONNECTIONS_MAX:
                raise Unavailable(
                    "cannot accept the connection: this run has too many open connections", code="too_many"
                )
        except Error as error:
            await socket.close(1008, str(error.message)[:120])  # closing before the handshake sends a 403
            return
        connections[caller.run] += 1
        try:
            await UnitConnection(context, socket, caller).run()
        finally:
            connections[caller.run] -= 1
            if not connections[caller.run]:
                del connections[caller.run]

    return channel
