"""The steps of a write, which are the same for every protocol: read, compare, send once, and read back."""

import asyncio
import logging
import threading
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager, suppress
from typing import Protocol

from msgspec.structs import replace

from headworks.connector_api.polling.driver import TOO_LATE, Bad, Deadline, Result, Suspect, WriteRefused
from headworks.connector_api.polling.exact_values import is_same, quoted, raw_value
from headworks.connector_api.polling.fields import PolledField
from headworks.errors import Unavailable
from headworks.model.signals.writes import FieldValue, FieldWrite, WriteOutcome, WriteResult
from headworks.stage.polling.line_session import printable_reason

FINISH_S = 4.0  # after the deadline, for the response and for reading back
READ_BACK_PAUSES_S = (0.0, 0.1, 0.2, 0.4)  # a device may show a new value only after its next cycle
log = logging.getLogger("headworks")


class DeviceField(Protocol):
    """One field of one device, while the write has its turn. Both methods raise Unavailable."""

    async def read(self) -> Result:
        """A fresh, unscaled value."""

    async def write(self, raw: FieldValue | None, deadline: Deadline) -> str | None:
        """See `WritingSession.write`."""


class WriteAttempt:
    """Runs in the source's event loop, while the requester's thread waits.

    The result always describes the progress so far, so it is also true if the loop stalls or the stage stops.
    """

    def __init__(self, request: FieldWrite) -> None:
        self.request = request
        self._deadline = Deadline(request.deadline)
        self._result = WriteResult("refused", TOO_LATE)
        self._has_ended = threading.Event()

    def wait(self) -> WriteResult:
        """Block until the result is known. A write that has not begun by its deadline never will."""
        while (remaining_s := self._deadline.remaining_s) > 0 and not self._has_ended.wait(remaining_s):
            pass  # a timer may expire early
        if self._result.outcome != "refused":
            self._has_ended.wait(self._deadline.remaining_s + FINISH_S)
        return self._result

    async def run(self, steps: Awaitable[None]) -> None:
        """Await the source's steps, which end with `perform`, and turn their failure into the result."""
        try:
            await steps
        except WriteRefused as error:
            self._note("refused", error.message)
        except Unavailable as error:
            self._note_failure(error.message)
        except asyncio.CancelledError:
            self._note_failure("the stage has stopped")
            raise
        except Exception as error:
            log.exception("a write to `%s` failed", self.request.field)
            self._note_failure(f"the stage raised {type(error).__name__}: {error}")
        finally:
            self._has_ended.set()

    @asynccontextmanager
    async def turn(self, lock: asyncio.Lock) -> AsyncIterator[None]:
        """Hold the lock of a connection, unless it is busy until the deadline."""
        self._deadline.check()
        try:
            async with asyncio.timeout(self._deadline.remaining_s):
                await lock.acquire()
        except TimeoutError:
            raise WriteRefused(TOO_LATE) from None
        try:
            yield
        finally:
            lock.release()

    async def perform(self, field: PolledField, target: DeviceField) -> None:
        """The first read also shows that the device responds, and has the field."""
        request = self.request
        raw = raw_value(field, request.value)
        before = _reading(field, _plain(await target.read(), WriteRefused))
        self._result = replace(self._result, before=before)
        if request.expect is not None and not is_same(before, request.expect):
            raise WriteRefused(f"the device has {quoted(before)} instead of {quoted(request.expect)}")
        self._note("unknown", "the device has not responded")  # before the check, which `wait` relies on
        self._deadline.check()
        objection = await target.write(raw, self._deadline)
        self._note("accepted", objection or "the value was not read back")
        if request.confirm:
            await self._read_back(field, target, raw, is_final=bool(objection))

    async def _read_back(
        self, field: PolledField, target: DeviceField, raw: FieldValue | None, *, is_final: bool
    ) -> None:
        """With `is_final`, the driver has already explained why the write is not confirmed."""
        for pause_s in READ_BACK_PAUSES_S:
            await asyncio.sleep(pause_s)
            current = _plain(await target.read(), Unavailable)
            after = _reading(field, current)
            self._result = replace(self._result, after=after)
            if is_final:
                return
            if raw is None or _holds(field, current, raw):
                self._note("confirmed", "")
                return
            self._note("accepted", f"the device has {quoted(after)} after the write")

    def _note_failure(self, cause: str) -> None:
        outcome = self._result.outcome
        consequences = {
            "refused": "nothing was sent",
            "unknown": "the value may have been written",
            "accepted": "the value was not read back",
        }
        self._note(outcome, f"{cause}, so {consequences[outcome]}")

    def _note(self, outcome: WriteOutcome, reason: str) -> None:
        self._result = replace(self._result, outcome=outcome, reason=reason and printable_reason(reason))


def _plain(result: Result, failure: type[WriteRefused | Unavailable]) -> Result:
    if isinstance(result, Bad):
        raise failure(f"the field cannot be read ({result.reason})")
    return result.value if isinstance(result, Suspect) else result


def _reading(field: PolledField, raw: Result) -> FieldValue | None:
    """None for a value that no poll would store, such as NaN."""
    with suppress(ValueError):
        return field.reading(raw)
    return None


def _holds(field: PolledField, current: Result, raw: FieldValue) -> bool:
    """Integers are compared unscaled, because neighbouring ones can scale to the same float."""
    if field.point.type is float:
        return _reading(field, current) == field.reading(raw)
    return type(current) is type(raw) and current == raw
