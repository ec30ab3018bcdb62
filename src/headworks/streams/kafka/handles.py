"""Creates and closes librdkafka handles.

Each handle runs threads, which do not survive a fork. In a child process, the parent's handles never respond, and even
destroying one blocks forever. They are therefore leaked there, and callers create new ones.
"""

from __future__ import annotations

import ctypes
import os
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol, TypeVar
from weakref import WeakSet

from confluent_kafka import Consumer, KafkaException, Producer

from headworks.errors import Refused, Unavailable
from headworks.streams.client.interface import TopicPartition
from headworks.streams.kafka.errors import Reports, sentence

T = TypeVar("T")
_alive: WeakSet[Any] = WeakSet()  # the handles that this process created


class ClusterAccess(Protocol):
    """The part of `ClusterClient` (`client.py`) that its consumers, fetchers and producers use."""

    patience_s: float
    compression: str
    on_wait: Callable[[Unavailable], object] | None

    def settings(self, reports: Reports) -> dict[str, Any]: ...
    def persist(self, work: Callable[[], T]) -> T: ...
    def reach(self) -> None: ...
    def topics(self, names: Iterable[str]) -> Mapping[str, object]: ...
    def missing_copies(self, name: str) -> str: ...
    def offsets(self, places: Sequence[TopicPartition], time_ms: int) -> dict[TopicPartition, int]: ...
    def offsets_and_lost(
        self, group: str, places: Sequence[TopicPartition]
    ) -> tuple[dict[TopicPartition, int], set[TopicPartition]]: ...


class OurConsumer(Consumer):
    """A Python subclass, which supports weak references."""


class OurProducer(Producer):
    """A Python subclass, which supports weak references."""


def make(kind: type[T], settings: Mapping[str, Any]) -> T:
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
    if consumer in _alive:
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


def _leak_inherited_handles() -> None:
    """Leak the parent's handles after a fork."""
    for client in list(_alive):
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(client))
    _alive.clear()


os.register_at_fork(after_in_child=_leak_inherited_handles)
