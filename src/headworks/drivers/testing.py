"""The contract of drivers. Subclass `DriverContract` in a pytest module; see docs/devices/drivers.md.

The real poller reads a simulated device through a relay that injects faults. Whatever happens, a reading must be
correct or bad, a poll must end, and the driver must recover. A write must arrive at most once, and never late.
"""

import asyncio
import random
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from typing import Any, ClassVar, Literal

from headworks.connector_api.polling.devices import parse_options, resolve_stage
from headworks.connector_api.polling.driver import Deadline, Driver, WriteRefused
from headworks.connector_api.polling.exact_values import raw_value
from headworks.drivers.faulty_relay import LOOPBACK, Fault, FaultyRelay, faulty_relay, unchanged
from headworks.model.signals.writes import FieldValue, FieldWrite, WriteResult
from headworks.model.stage.specs import Address, StageSpec
from headworks.native import event_loop
from headworks.stage.polling.lines import DeviceState, PolledLine
from headworks.stage.signals.write_attempt import WriteAttempt

__all__ = ["DriverContract"]

HANG_TIMEOUTS = 30  # a poll or a recovery that takes this many timeouts has failed
LOGGING_S = 0.05  # a counterpart may count a write just after its response
_UNKNOWN, _WRITTEN = "unknown_field", "written_field"


class _Bench:
    """One device behind the relay."""

    def __init__(self, contract: DriverContract, relay: FaultyRelay, fields: Mapping[str, str]) -> None:
        self._contract = contract
        self._limit_s = HANG_TIMEOUTS * contract.timeout_s
        self._expected = {name: value for name, value in contract.expected.items() if name in fields}
        self.relay = relay
        self.runner = asyncio.Runner(loop_factory=event_loop.new_loop)
        driver = contract.driver()
        options = {**contract.options, "timeout": f"{contract.timeout_s}s"}
        address = Address("test", f"test://{LOOPBACK}:{relay.port}{contract.path}", "", options)
        (polled,) = resolve_stage(driver, address, StageSpec("", (), fields=tuple(fields.items())), "device").checked()
        self.state = DeviceState(polled)
        self.line = PolledLine(driver, [self.state], every_s=contract.timeout_s)

    @contextmanager
    def device(self) -> Iterator[None]:
        """Switch the device on, and wait until it is read."""
        with self._contract.counterpart() as port:
            self.relay.device_port = port
            try:
                self.recover()
                yield
            finally:
                self.relay.device_port = 0

    def poll(self, fault: Fault = unchanged) -> bool:
        """Whether all expected values were read. Fails if one is wrong."""
        self.relay.fault = fault
        self.runner.run(self._poll())
        readings = {name: self.state.readings[name] for name in self._expected}
        for name, expected in self._expected.items():
            assert readings[name] in (expected, None), f"`{name}` is {readings[name]!r} instead of {expected!r} or bad"
        is_complete = None not in readings.values()
        assert is_complete or self.state.outage or self.state.reasons, "a reading is missing without a reason"
        return is_complete

    def recover(self, fault: Fault = unchanged) -> None:
        """Poll until all values are read."""
        deadline = time.monotonic() + self._limit_s
        while not self.poll(fault):
            assert time.monotonic() < deadline, f"cannot read the device: {self.state.outage or self.state.problems}"
            time.sleep(self._contract.timeout_s / 10)

    def write(self, value: FieldValue, fault: Fault = unchanged, expect: FieldValue | None = None) -> WriteResult:
        """Write `written_field`."""
        self.relay.fault = fault
        attempt = WriteAttempt(FieldWrite("device", _WRITTEN, value, time.monotonic() + self._limit_s, expect))
        self.runner.run(asyncio.wait_for(attempt.run(self.line.write(self.state, attempt)), self._limit_s))
        return attempt.wait()

    async def _poll(self) -> None:
        try:
            async with asyncio.timeout(self._limit_s):
                await self.line.poll(lambda _: None)
        except TimeoutError:
            raise AssertionError("the driver does not apply `Device.timeout_s`") from None


class DriverContract:
    """Set the attributes, and implement `counterpart`."""

    driver: ClassVar[type[Driver[Any]]]
    fields: ClassVar[Mapping[str, str]]  # as in a stage
    expected: ClassVar[Mapping[str, object]]  # their scaled values; at least two must differ
    unknown_field: ClassVar[str]  # a valid definition that the counterpart does not have
    options: ClassVar[Mapping[str, str]] = {}
    path: ClassVar[str] = ""
    transport: ClassVar[Literal["tcp", "udp"]] = "tcp"
    timeout_s: ClassVar[float] = 1.0
    written_field: ClassVar[str]  # with `can_write`: a definition whose value is not among `expected`
    written_values: ClassVar[tuple[FieldValue, FieldValue]]  # two different scaled values for it

    def __init_subclass__(cls) -> None:
        """Only a driver that can write gets the tests of writes."""
        can_write = hasattr(cls, "driver") and cls.driver.can_write
        for name, test in vars(DriverContract).items():
            if name.startswith("test_a_write") and getattr(cls, name) in (test, None):
                setattr(cls, name, test if can_write else None)

    def counterpart(self) -> AbstractContextManager[int]:
        """Run a device with constant values on 127.0.0.1, and yield its port."""
        raise NotImplementedError

    def write_count(self) -> int:
        """With `can_write`: the number of write requests that the running counterpart has received."""
        raise NotImplementedError

    def test_values_are_read(self) -> None:
        assert len(set(self.expected.values())) > 1, "`expected` needs different values to detect swapped responses"
        with self._bench() as bench, bench.device():
            bench.recover()
            assert not bench.state.reasons, bench.state.problems

    def test_an_unknown_point_fails_alone(self) -> None:
        with self._bench({_UNKNOWN: self.unknown_field, **self.fields}) as bench, bench.device():
            assert bench.state.readings[_UNKNOWN] is None, "an unknown point has a value"
            assert _UNKNOWN in bench.state.reasons, "an unknown point must be `Bad`"

    def test_a_dead_device_is_bad_until_it_restarts(self) -> None:
        with self._bench() as bench:
            for _ in range(2):
                assert not bench.poll() and bench.state.outage, "a dead device must raise an exception"
                with bench.device():
                    bench.recover()

    def test_a_silent_device_does_not_block_the_event_loop(self) -> None:
        loop_has_run = threading.Event()
        observations: list[bool] = []

        def swallow(_: bytes) -> list[bytes]:
            loop_has_run.clear()
            loop.call_soon_threadsafe(loop_has_run.set)
            observations.append(loop_has_run.wait(0.8 * self.timeout_s))
            if not observations[-1]:
                raise ConnectionError  # releases the driver
            return []

        with self._bench() as bench, bench.device():
            loop = bench.runner.get_loop()
            for _ in range(3):  # a busy machine may also delay the loop
                assert not bench.poll(swallow), "the driver repeats previous values"
                bench.recover()
                if any(observations):
                    return
        raise AssertionError("the driver blocks the event loop; use `asyncio.to_thread`")

    def test_a_late_response_is_not_taken_for_another_one(self) -> None:
        def delay_once(response: bytes) -> Iterator[bytes]:
            bench.relay.fault = unchanged
            time.sleep(1.5 * self.timeout_s)
            yield response

        with self._bench() as bench, bench.device():
            bench.poll(delay_once)
            for _ in range(3):
                bench.recover()

    def test_fragmented_responses_are_reassembled(self) -> None:
        """Datagrams cannot be fragmented, but they can arrive twice."""

        def fragment(response: bytes) -> Iterator[bytes]:
            for piece in filter(None, (response[:1], response[1:-3], response[1:][-3:])):
                yield piece
                time.sleep(0.005)

        with self._bench() as bench, bench.device():
            for _ in range(2):
                bench.recover(fragment if self.transport == "tcp" else lambda response: [response, response])

    def test_a_truncated_response_is_never_a_value(self) -> None:
        def truncate(size_bytes: int, response: bytes) -> Iterator[bytes]:
            yield response[:-size_bytes]
            raise ConnectionError

        for name in self.expected:  # alone, or the failure of the next request would hide the wrong value
            with self._bench({name: self.fields[name]}) as bench, bench.device():
                for size_bytes in range(1, 5):
                    bench.poll(partial(truncate, size_bytes))
                    bench.recover()

    def test_garbage_is_never_a_value(self) -> None:
        with self._bench() as bench, bench.device():
            for noise in (random.Random(0).randbytes(40), b"?\r\n?\r\n"):
                assert not bench.poll(partial(_replace_with, noise)), "the driver repeats previous values"
                bench.recover()

    def test_invalid_definitions_raise_value_error(self) -> None:
        driver = self.driver()
        options, _ = parse_options(driver, self.options)
        chance = random.Random(0)
        for definition in list(self.fields.values()) * 100:
            start, end = sorted(chance.choices(range(len(definition) + 1), k=2))
            text = definition[:start] + chance.choice(["", "-", " x ", "²", "9" * 30, ".", ":"]) + definition[end:]
            with suppress(ValueError):
                driver.point(text.strip() or "?", options)

    def test_a_write_is_sent_once_and_read_back(self) -> None:
        first, second = self.written_values
        with self._writing_bench() as bench:
            count = self.write_count()
            for value, expect in ((first, None), (second, first)):
                result = bench.write(value, expect=expect)
                assert result.outcome == "confirmed", result.reason
                bench.recover()
                assert bench.state.readings[_WRITTEN] == value, "the next poll does not show the written value"
            assert self.write_count() == count + 2, "the driver does not send each write exactly once"

    def test_a_write_is_not_repeated_after_a_lost_response(self) -> None:
        def lose_acknowledgement(count: int, disconnects: bool, response: bytes) -> list[bytes]:
            time.sleep(LOGGING_S)
            if self.write_count() == count:
                return [response]
            bench.relay.fault = unchanged
            if disconnects:
                raise ConnectionError
            return []

        with self._writing_bench() as bench:
            for value, disconnects in zip(self.written_values, (False, True), strict=True):
                count = self.write_count()
                result = bench.write(value, partial(lose_acknowledgement, count, disconnects))
                bench.recover()
                assert self.write_count() == count + 1, "the driver repeats a write"
                assert result.outcome == "unknown", f"a write without a response is `{result.outcome}`"

    def test_a_write_is_not_sent_after_its_deadline(self) -> None:
        with self._writing_bench() as bench:
            count = self.write_count()
            field = bench.state.fields[_WRITTEN]
            raw = raw_value(field, self.written_values[0])
            with suppress(WriteRefused):
                bench.runner.run(bench.line.session.write(bench.state.device, field.point, raw, Deadline(0.0)))
                raise AssertionError("the driver ignores the deadline; use `deadline.check` or `deadline.guard`")
            bench.recover()
            assert self.write_count() == count, "the driver checks the deadline after sending"

    @contextmanager
    def _writing_bench(self) -> Iterator[_Bench]:
        with self._bench({**self.fields, _WRITTEN: self.written_field}) as bench, bench.device():
            yield bench

    @contextmanager
    def _bench(self, fields: Mapping[str, str] | None = None) -> Iterator[_Bench]:
        with faulty_relay(self.transport) as relay:
            bench = _Bench(self, relay, fields or self.fields)
            with bench.runner:
                try:
                    yield bench
                finally:
                    bench.runner.run(bench.line.session.close())


def _replace_with(noise: bytes, _response: bytes) -> list[bytes]:
    return [noise]
