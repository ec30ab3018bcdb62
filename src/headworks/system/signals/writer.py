"""Carries out writes to devices: it checks each one, audits it, and sends it once to its stage or its node.

The deadline is a time of `time_since_boot_s()`, which all processes of a machine share, and which continues during a
suspend. For another node it is translated with a reading of that node's clock. The reading is older than its response,
so a slow link shortens the deadline and never extends it.

Read next: `signals/write_limits.py`, `system/changes/write_audit.py`, `system/unit_data/stage_writes.py`.
"""

import asyncio
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.config.known_secrets import KnownSecrets
from headworks.errors import Conflict, Error, Refused
from headworks.foundation.sizes import first_few
from headworks.model.changes import ChangeRecord
from headworks.model.signals.writes import (
    DAY_S,
    OUTCOME_S_MAX,
    WRITE_S_MAX,
    DeviceWrite,
    StageWrite,
    WriteRequest,
    WriteResult,
)
from headworks.names import short
from headworks.native.clocks import boot_id, time_since_boot_s
from headworks.signals.search import Device, describe_device
from headworks.signals.write_access import app_refusal
from headworks.signals.write_limits import count_refusal, typed_value, value_refusal
from headworks.system.changes.recorder import ChangeRecorder
from headworks.system.changes.write_audit import WriteEntry, stored_writes
from headworks.system.cluster.peers import Question, decode_response
from headworks.system.context import SystemContext

NODE_PATH, CLOCK_PATH = "/v1/nodes/writes", "/v1/nodes/writes/clock"
LATE = "the request was delayed beyond its deadline"


class BootTime(msgspec.Struct, frozen=True):
    """An instant on the clock of one machine. It has no meaning after a reboot."""

    boot_id: str
    at: float


class WriteOrder(msgspec.Struct, frozen=True):
    """An authorised request. If `app` is set, only the stages of that app may carry it out."""

    id: str
    request: WriteRequest
    deadline: BootTime
    app: str = ""

    @property
    def left_s(self) -> float:
        """The time until the deadline."""
        return self.deadline.at - time_since_boot_s() if self.deadline.boot_id == boot_id() else 0.0


class DeviceWriter:
    """Each field has at most one write in progress. Another one is refused, and not queued."""

    def __init__(self, context: SystemContext, changes: ChangeRecorder, secrets: KnownSecrets) -> None:
        self._context = context
        self._changes = changes
        self._secrets = secrets
        self._in_progress: dict[str, asyncio.Task[DeviceWrite]] = {}  # by ID
        self._busy: set[tuple[str, str, str]] = set()  # node, device and field

    async def write(self, order: WriteOrder, record: ChangeRecord, refusal: str = "") -> DeviceWrite:
        """Carry out an order, or only record its `refusal`. A repeated order returns the first outcome."""
        if order.id not in self._in_progress:
            task = self._in_progress[order.id] = asyncio.create_task(self._write_once(order, record, refusal))
            task.add_done_callback(lambda _: self._in_progress.pop(order.id))
        return await asyncio.shield(self._in_progress[order.id])

    async def _write_once(self, order: WriteOrder, record: ChangeRecord, refusal: str) -> DeviceWrite:
        request = order.request
        if record.key and (earlier := await self._earlier(request, record)):
            return earlier
        write = DeviceWrite(order.id, record.at, record.by, request.device, request.field, request.value)
        write = replace(write, note=request.note, node=request.node)
        entry = WriteEntry(Path(self._context.home), self._changes, self._secrets, record)
        field = (request.node, request.device, request.field)
        if field in self._busy:
            write = replace(write, outcome="refused", reason="another write to the field is in progress")
            await entry.finish(write)
            return write
        self._busy.add(field)  # until the history has the entry, so that the daily limit counts it
        try:
            write = await self._attempt(order, write, entry, refusal)
            await entry.finish(write)
            return write
        finally:
            self._busy.remove(field)

    async def _attempt(self, order: WriteOrder, write: DeviceWrite, entry: WriteEntry, refusal: str) -> DeviceWrite:
        try:
            _refuse_if(refusal)
            if write.node:
                return await self._forward(order, write, entry)
            device = self._find(order.request)
            write = _with_reading(write, device)
            is_listed = write.value in device.writable[write.field].values
            write = replace(write, value=typed_value(write.value, is_string=is_listed))
            return await self._send(order, write, entry, device)
        except Error as error:  # raised only before anything is sent
            return replace(write, outcome="refused", reason=error.message)

    async def _earlier(self, request: WriteRequest, record: ChangeRecord) -> DeviceWrite | None:
        """The stored outcome of the same request, which a previous system process may have received."""

        def is_same(other: ChangeRecord) -> bool:
            return other.key == record.key and (other.account or other.by) == (record.account or record.by)

        for write in await stored_writes(self._changes, record.at - DAY_S, 1, is_same, record.key):
            is_same_value = request.value == write.value or typed_value(request.value, is_string=False) == write.value
            if (write.device, write.field) != (request.device, request.field) or not is_same_value:
                raise Conflict("cannot write: the request ID was already used for another write", code="key_reused")
            return write
        return None

    # --- a device of this node

    def _find(self, request: WriteRequest) -> Device:
        """The device whose field is writable, as `hw values devices` lists it."""
        table = self._context.unit_data.devices
        devices = [
            describe_device(table, name, request.device, None)
            for name, stage in table.stages.items()
            if request.device in stage.latest.by_key and request.stage in ("", name, short(name))
        ]
        if not devices:
            hint = "; write DEVICE@NODE for a device of another node" if self._context.nodes.peers.managed else ""
            raise Refused(f"`hw values devices` lists no such device{hint}")
        writable = sorted({field for device in devices for field in device.writable})
        devices = [device for device in devices if request.field in device.writable]
        if not devices:
            others = f", only {first_few(writable)}" if writable else ""
            raise Refused(f"the device has no such field under `writable`{others}")
        if len(devices) > 1:
            stages = ", ".join(short(device.stage) for device in devices)
            raise Refused(f"several stages can write it; select one of {stages}")
        return devices[0]

    async def _send(self, order: WriteOrder, write: DeviceWrite, entry: WriteEntry, device: Device) -> DeviceWrite:
        limits = device.writable[write.field]
        _refuse_if(app_refusal(order.app, device.stage))
        _refuse_if(value_refusal(limits, write.value))
        run = self._current_run(device.stage)
        readings = self._context.unit_data.devices.stages[device.stage].settings.writable
        assert readings is not None
        field = readings.declared_name(write.device, write.field)
        _refuse_if(count_refusal(limits, await self._count_today(write, limits.per_day)))
        expect = order.request.expect
        if expect is not None:
            expect = typed_value(expect, is_string=isinstance(write.before, str) or expect in limits.values)
        await entry.begin(write)
        _refuse_if(LATE if order.left_s <= 0 else "")
        message = StageWrite(write.id, write.device, field, write.value, expect, limits.confirm, order.deadline.at)
        return _with_result(write, await self._context.unit_data.writes.send(run, message))

    def _current_run(self, stage: str) -> str:
        """A run with older settings may map the field to another register than the limits are meant for."""
        state = self._context.controller.state
        instances = map(state.instances.get, unit.instance_names() if (unit := state.unit(stage)) else ())
        run = next((instance.run for instance in instances if instance and instance.run), None)
        if run is None or run.stop_at is not None:
            raise Refused(f"the stage {short(stage)} is not running")
        if run.digest != state.index.digests.get(stage):
            raise Refused(f"the stage {short(stage)} has not been restarted with its new settings")
        return run.id

    async def _count_today(self, write: DeviceWrite, limit: int) -> int:
        """The stage is not compared, so that renaming it does not reset the limit."""

        def has_worn(record: ChangeRecord) -> bool:
            other = record.write
            assert other is not None
            is_same_field = (other.device, other.field, other.node) == (write.device, write.field, "")
            return is_same_field and other.outcome != "refused"

        return len(await stored_writes(self._changes, write.at - DAY_S, limit, has_worn, write.device))

    # --- a device of another node

    async def _forward(self, order: WriteOrder, write: DeviceWrite, entry: WriteEntry) -> DeviceWrite:
        """Both nodes audit the write, so that it stays visible here while the other one is offline."""
        node, peers = write.node, self._context.nodes.peers
        if node not in peers.managed:
            raise Refused(f"this node cannot reach a node named {node}")
        await entry.begin(write)
        _refuse_if(LATE if order.left_s <= 0 else "")
        responses = await peers.ask_all({node: Question("GET", CLOCK_PATH)})
        clock: BootTime = decode_response(node, responses[node], BootTime)
        left_s = order.left_s
        _refuse_if(LATE if left_s <= 0 else "")
        deadline = BootTime(clock.boot_id, clock.at + left_s)
        forwarded = replace(order, request=replace(order.request, node=""), deadline=deadline)
        question = Question("POST", NODE_PATH, msgspec.json.encode(forwarded), write.by)
        try:
            response = await peers.ask(node, question, OUTCOME_S_MAX + WRITE_S_MAX, WRITE_S_MAX)
            remote: DeviceWrite = decode_response(node, response, DeviceWrite)
        except Error as error:
            return replace(write, outcome="unknown", reason=error.message)
        return replace(remote, at=write.at, by=write.by, node=node)


def _refuse_if(reason: str) -> None:
    if reason:
        raise Refused(reason)


def _with_reading(write: DeviceWrite, device: Device) -> DeviceWrite:
    """Add the latest reading, which a fresh one replaces with the outcome."""
    write = replace(write, stage=device.stage)
    for reading in device.readings:
        if reading.field == write.field:
            return replace(write, unit=reading.unit, before=reading.value if reading.state == "good" else None)
    return write


def _with_result(write: DeviceWrite, result: WriteResult) -> DeviceWrite:
    before = write.before if result.before is None else result.before
    return replace(write, outcome=result.outcome, reason=result.reason, before=before, after=result.after)
