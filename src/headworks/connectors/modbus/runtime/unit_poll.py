"""Sends the requests that `unit.py` chooses, each from the callback that receives the previous response.

Only a wait for something else than a response takes a task: a connection, a pause, or the thread of a serial port.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from headworks.connector_api.polling.driver import Device, DeviceUnavailable, Result
from headworks.connectors.modbus.runtime.link import ModbusLink
from headworks.connectors.modbus.runtime.unit import Steps


class UnitPoll:
    """See `Receiver`. Begin it with `resume(None)`. Unless it is cancelled, it calls `finish` or `fail` once."""

    def __init__(
        self,
        link: ModbusLink,
        device: Device,
        steps: Steps[dict[str, Result]],
        finish: Callable[[Mapping[str, Result]], None],
        fail: Callable[[Exception], None],
    ) -> None:
        self._link = link
        self._device = device
        self._steps = steps
        self._finish = finish
        self._fail = fail
        self._task: asyncio.Task[Any] | None = None
        self._is_cancelled = False

    def resume(self, outcome: list[int] | Exception | None) -> None:
        if self._is_cancelled:
            return
        try:
            step = self._steps.throw(outcome) if isinstance(outcome, Exception) else self._steps.send(outcome)
            if isinstance(step, float):
                self.resume_after(asyncio.sleep(step))
            elif not self._link.send(self._device, step, self):
                self.resume_after(self._link.read(self._device, step.table, step.start, step.end - step.start))
        except StopIteration as end:
            self._release(self._finish, end.value)
        except DeviceUnavailable as error:
            self._release(self._fail, error)
        except Exception as error:
            self._fail(error)

    def resume_after(self, wait: Coroutine[Any, Any, list[int] | None]) -> None:
        self._start_task(wait, lambda task: self.resume(task.exception() or task.result()))

    def cancel(self) -> None:
        """Send and report nothing more."""
        self._is_cancelled = True
        if self._task is not None:
            self._task.cancel()

    def _release[T](self, end: Callable[[T], None], outcome: T) -> None:
        """End the poll once other stages can use the port."""
        if self._link.locks_port:
            self._start_task(self._link.release(), lambda _: end(outcome))
        else:
            end(outcome)

    def _start_task(self, work: Coroutine[Any, Any, Any], then: Callable[[Any], None]) -> None:
        def on_done(task: asyncio.Task[Any]) -> None:
            if not task.cancelled():
                task.exception()  # marks it as retrieved
                if not self._is_cancelled:
                    then(task)

        self._task = asyncio.create_task(work)
        self._task.add_done_callback(on_done)
        if self._is_cancelled:
            self._task.cancel()
