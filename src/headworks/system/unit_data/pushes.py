"""Messages to a run: `stop`, `reload`, and user-sent ones such as `drain` or `log-level`.

Pushes are numbered, and a run requests those after the last number that it has seen, so none is lost while the run or
the system process is disconnected. They are stored at `/push/<run>/<id>`, and numbered by the revision that wrote them.
`stop` is derived from the state and has no entry. A run's pushes are deleted when it exits.

Delivered by `api/data/pushes.py` (polled by shell scripts) and `api/data/channel.py` (streamed).
"""

import asyncio
import time
from collections.abc import Iterable
from typing import Any
from weakref import WeakValueDictionary

import msgspec

from headworks.core.supervision import dependencies
from headworks.errors import Conflict, Unavailable
from headworks.host.process_log import log
from headworks.model.specs import Stop
from headworks.model.state import Now, Request, Run, State
from headworks.names import instance_of
from headworks.store import Delete, Store
from headworks.system.loop.tasks import start_task

PREFIX = "/push"
KEPT_MAX = 100  # of each run


class Push(msgspec.Struct, frozen=True):
    """A message to a run. Sequence numbers increase, with gaps."""

    seq: int
    kind: str
    at: float
    data: dict[str, Any] = {}
    by: str = "system"


class Sent(msgspec.Struct, frozen=True):
    """A push in the store."""

    kind: str
    at: float
    data: dict[str, Any]
    by: str


class Pushes:
    """The pushes of all runs."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._sent: dict[str, dict[str, Push]] = {}  # run: id: push, in order
        self.waiting: WeakValueDictionary[str, asyncio.Event] = WeakValueDictionary()  # by run
        self._tasks: set[asyncio.Task[None]] = set()

    async def load(self) -> None:
        """Load the pushes that earlier processes stored."""
        for entry in sorted((await self._store.list(PREFIX)).entries, key=lambda stored: stored.mod_rev):
            run, _, id = entry.key.removeprefix(f"{PREFIX}/").rpartition("/")
            try:
                sent = msgspec.json.decode(entry.value, type=Sent)
            except msgspec.MsgspecError as error:
                log(f"cannot deliver the corrupt store entry {entry.key} to {run}: {error}")
                start_task(self._delete([entry.key]), self._tasks)
                continue
            self._sent.setdefault(run, {})[id] = _push(entry.mod_rev, sent)

    async def send(self, run: str, id: str, sent: Sent) -> Push:
        """Store a push and wake the run. Idempotent for the same `id`."""
        pushes = self._sent.setdefault(run, {})
        if id in pushes:
            return pushes[id]
        try:
            rev = await self._store.create(f"{PREFIX}/{run}/{id}", msgspec.json.encode(sent))
        except Conflict:  # a concurrent request has already stored it
            return pushes.get(id) or _push(0, sent)
        pushes[id] = _push(rev, sent)
        self._wake(run)
        if len(pushes) > KEPT_MAX:
            oldest = next(iter(pushes))
            del pushes[oldest]
            await self._store.delete(f"{PREFIX}/{run}/{oldest}")
        return pushes.get(id) or _push(rev, sent)

    def after(self, state: State, run: Run, seq: int, now: Now) -> list[Push]:
        """Return the run's pushes after `seq`."""
        pushes = sorted(self._sent.get(run.id, {}).values(), key=lambda push: push.seq)
        instance = state.instances.get(instance_of(run.id))
        is_current = instance is not None and instance.run is not None and instance.run.id == run.id
        stops_at = dependencies.stops_at(state, instance) if instance is not None and is_current else run.stop_at
        if stops_at is not None:
            newest = pushes[-1].seq if pushes else 0
            spec = state.unit(instance_of(run.id))
            grace_s = (spec.stop if spec is not None else Stop()).grace_s
            stopped_at = stops_at + now.wall - now.steady
            data = {"cause": run.stop_cause, "grace_s": grace_s, "until": round(stopped_at + grace_s, 3)}
            pushes.append(Push(newest + 1, "stop", round(stopped_at, 3), data))
        return [push for push in pushes if push.seq > seq]

    def changed(self, run: str) -> asyncio.Event:
        """Return an event that is set when the run may have new pushes. Get it before reading, to miss none."""
        return self.waiting.setdefault(run, asyncio.Event())

    def _wake(self, run: str) -> None:
        if (event := self.waiting.pop(run, None)) is not None:
            event.set()

    def update(self, state: State, names: Iterable[str]) -> None:
        """Wake the runs that must stop, and delete the pushes of those that have exited."""
        for name in names:
            instance = state.instances.get(name)
            if instance is not None and instance.run is not None and instance.run.stop_at is not None:
                self._wake(instance.run.id)
            if instance is not None and instance.run is None and (spec := state.unit(instance.unit)) is not None:
                for other in dependencies.outlived_by(state, spec):  # it may be next in the stop order
                    if (run := state.instances[other].run) is not None:
                        self._wake(run.id)
            if instance is None:
                self._forget([run for run in self._sent if run.startswith(f"{name}#")])
            elif instance.last is not None and instance.last.id in self._sent and _has_ended(state, instance.last.id):
                self._forget([instance.last.id])

    def push_reloads(self, state: State, requests: Iterable[Request]) -> None:
        """Send a push for each reload, in addition to its signal."""
        for request in requests:
            for name in request.targets if request.verb == "reload" else ():
                instance, spec = state.instances.get(name), state.unit(name)
                if instance is not None and instance.run is not None and spec is not None and spec.reload_signal:
                    sent = Sent("reload", time.time(), request.args, request.by)
                    start_task(self._try_send(instance.run.id, request.id, sent), self._tasks)

    async def _try_send(self, run: str, id: str, sent: Sent) -> None:
        try:
            await self.send(run, id, sent)
        except Unavailable:
            pass  # the reload signal is sent independently

    def _forget(self, runs: Iterable[str]) -> None:
        for run in runs:
            start_task(self._delete([f"{PREFIX}/{run}/{id}" for id in self._sent.pop(run)]), self._tasks)

    async def _delete(self, keys: list[str]) -> None:
        try:
            await self._store.txn((), [Delete(key) for key in keys])
        except Unavailable:
            pass  # the next start deletes them

    def tidy(self, state: State) -> None:
        """Delete the pushes of all exited runs. Called at startup."""
        self._forget([run for run in self._sent if _has_ended(state, run)])


def _has_ended(state: State, run: str) -> bool:
    instance = state.instances.get(instance_of(run))
    return instance is None or instance.run is None or instance.run.id != run


def _push(seq: int, sent: Sent) -> Push:
    return Push(seq, sent.kind, sent.at, sent.data, sent.by)
