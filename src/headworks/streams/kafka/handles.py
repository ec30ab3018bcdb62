"""Creates and closes librdkafka handles.

Each handle runs threads, which do not survive a fork. In a child process, the parent's handles never respond, and even
destroying one blocks forever. They are therefore leaked there, and callers create new ones.

Destroying a handle can also block forever after a broker failure. For example, librdkafka 2.16 leaks a reference to a
dead coordinator if the lookup of its successor fails, and then waits for that broker's thread. Handles are therefore
destroyed in the background, and abandoned if that does not finish.
"""

import _thread
import atexit
import ctypes
import os
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol
from weakref import WeakSet

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient

from headworks.errors import Refused, Unavailable
from headworks.native.forks import in_forked_children
from headworks.streams.client.interface import TopicPartition
from headworks.streams.kafka.errors import Reports, sentence

DESTROY_S = 5.0
CLOSE_S = 60.0  # leaving a group can take a whole session timeout
RELEASE_POLL_S = 0.001
_alive: WeakSet[Any] = WeakSet()  # the handles that this process created
_destructions: dict[threading.Event, float] = {}  # those in progress, with their deadlines


class ClusterAccess(Protocol):
    """The part of `ClusterClient` (`client.py`) that its consumers, fetchers and producers use."""

    patience_s: float
    compression: str
    on_wait: Callable[[Unavailable], object] | None

    def settings(self, reports: Reports) -> dict[str, Any]: ...
    def persist[T](self, work: Callable[[], T]) -> T: ...
    def reach(self) -> None: ...
    def topics(self, names: Iterable[str]) -> Mapping[str, object]: ...
    def missing_copies(self, name: str) -> str: ...
    def offsets(self, places: Sequence[TopicPartition], time_ms: int) -> dict[TopicPartition, int]: ...
    def offsets_and_lost(
        self, group: str, places: Sequence[TopicPartition]
    ) -> tuple[dict[TopicPartition, int], set[TopicPartition]]: ...


class _DestroyedInBackground:
    """Passes the last reference to another thread, because confluent-kafka destroys a handle when it is deallocated."""

    _is_finalizing = staticmethod(sys.is_finalizing)  # the module's globals may be gone by then

    def __init__(self, *arguments: Any) -> None:
        self._creator_pid = os.getpid()
        super().__init__(*arguments)

    def __del__(self) -> None:
        if self._is_finalizing():
            return
        if self._creator_pid != os.getpid():  # an earlier fork handler has dropped it
            _leak(self)
            return
        done = threading.Event()
        _destructions[done] = time.monotonic() + DESTROY_S
        try:  # `Thread.start` takes locks that a garbage collection may have interrupted
            _thread.start_new_thread(_destroy, ([self], done))
        except RuntimeError:  # no new threads are allowed, so this one destroys the handle
            del _destructions[done]


class OurAdmin(_DestroyedInBackground, AdminClient):
    """An admin client that can be dropped without blocking."""


class OurConsumer(_DestroyedInBackground, Consumer):
    """A consumer that can be dropped without blocking."""


class OurProducer(_DestroyedInBackground, Producer):
    """A producer that can be dropped without blocking."""


def _destroy(holder: list[_DestroyedInBackground], done: threading.Event) -> None:
    """Drop the reference in `holder` once the finalizer has released its own. Python does not finalize twice."""
    while sys.getrefcount(holder[0]) > 2 and time.monotonic() < _destructions[done]:  # the list and the argument
        time.sleep(RELEASE_POLL_S)
    holder.clear()
    del _destructions[done]
    done.set()


def wait_until_destroyed() -> None:
    """Wait for dropped handles to disconnect, each for at most `DESTROY_S` since it was dropped."""
    for done, deadline in _destructions.copy().items():
        done.wait(deadline - time.monotonic())


def make[T](kind: type[T], settings: Mapping[str, Any]) -> T:
    """Create a librdkafka handle. Raise `Refused` if a setting, or a file that it refers to, is invalid."""
    try:
        handle = kind(settings)  # type: ignore[call-arg]
    except KafkaException as error:
        message = f"cannot connect to the Kafka cluster: {sentence(error.args[0].str())}"
        reports: Reports = settings.get("error_cb") or Reports()
        raise Refused(message, hint=f"check {reports.names.place} and the files it refers to") from error
    _alive.add(handle)
    return handle


def close(consumer: Consumer) -> None:
    """Leave the group and disconnect, unless the consumer belongs to a parent process."""
    if consumer not in _alive:
        return
    if threading.main_thread().is_alive():
        returns(consumer.close, CLOSE_S)
    else:  # the interpreter is exiting, and may not start threads
        consumer.close()


def returns(call: Callable[[], object], limit_s: float) -> bool:
    """Run an uninterruptible call in a thread, and return whether it finished within `limit_s`.

    Its exception is re-raised. A call that does not finish is abandoned.
    """
    raised = list[Exception]()

    def run() -> None:
        try:
            call()
        except Exception as error:
            raised.append(error)

    thread = threading.Thread(target=run, name="librdkafka", daemon=True)
    thread.start()
    thread.join(limit_s)
    if thread.is_alive():
        return False
    if raised:
        raise raised.pop()
    return True


def _leak(handle: object) -> None:
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(handle))


def _leak_inherited_handles() -> None:
    """Leak the parent's handles after a fork."""
    for client in list(_alive):
        _leak(client)
    _alive.clear()
    _destructions.clear()


in_forked_children(_leak_inherited_handles)
atexit.register(wait_until_destroyed)  # before OpenSSL is unloaded
