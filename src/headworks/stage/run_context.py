"""The state that belongs to one run of a stage. A worker has many runs, so none of it may be a global variable.

A process with a single stage uses the default. In a worker, every thread inherits the context of its stage.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence
from contextvars import ContextVar

from msgspec import Struct, field

from headworks.unit import Unit, this_run
lazy from headworks.stage.tick.ticks import Ticks


class PendingIncidents(Struct):
    """The state of `incidents.py`: incidents that have yet to be sent."""

    lock: threading.Lock = field(default_factory=threading.Lock)
    texts: dict[str, str] = field(default_factory=dict)  # by key
    sent_at: dict[str, float] = field(default_factory=dict)


class Facts(Struct):
    """The state of `memory.py`: remembered values, and those that have yet to be sent."""

    lock: threading.Lock = field(default_factory=threading.Lock)
    known: dict[str, str] = field(default_factory=dict)
    pending: dict[str, str] = field(default_factory=dict)
    retry_at: float = 0.0
    is_complete: bool = False  # `known` has all durable values


class RunContext(Struct):
    """`listeners`: the descriptors of the `listen` sockets; None: the process has inherited them."""

    unit: Unit
    listeners: Sequence[int] | None = None
    ticks: Ticks | None = None  # of the worker
    incidents: PendingIncidents = field(default_factory=PendingIncidents)
    facts: Facts = field(default_factory=Facts)


run_context = ContextVar[RunContext]("run_context")
_PROCESS_CONTEXT = RunContext(this_run)


def current_run() -> RunContext:
    """The context of the calling thread."""
    return run_context.get(_PROCESS_CONTEXT)
