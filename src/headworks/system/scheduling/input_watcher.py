"""Watches the topics and directories of `data` and `file` triggers, and reports matching input to the loop.

Each trigger has its own task, which polls after writes and periodically. Polls run in threads, so a slow disk delays no
other trigger. Each poll resumes from the committed state, so nothing is stored here, and duplicate reports are harmless
(`core/scheduling/data_triggers.py`).

Read next: `topic_records.py` for topics, `new_files.py` for directories, `system/runs/run_input.py` for how a run
receives its input.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from headworks.core.scheduling.data_triggers import event_tasks
from headworks.errors import Error
from headworks.host.process_log import log
from headworks.model.events import DataArrived, HistoryEvent
from headworks.model.keys import PLATFORM_KEY, trigger_state_key
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC, TRIGGER_GROUP, WatchedInput
from headworks.model.scheduling.triggers import Data, File
from headworks.model.specs import TopicSpec
from headworks.model.state import Now, State
from headworks.native.file_changes import DirectoryWatcher
from headworks.nodes import topic_location
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task
from headworks.system.scheduling.new_files import FolderWatch, clear
from headworks.system.scheduling.streams_engine import StreamsEngine
lazy from headworks.streams.client.connect import LastingClient
lazy from headworks.system.scheduling.topic_records import TopicWatch  # most platforms have no data trigger

POLL_S = 1.0  # longest interval between polls
POLL_S_MIN = 0.01  # shortest interval, regardless of the write rate
REMOTE_POLL_S = 0.25  # for remote topics, which have no inotify events
RETRY_S = 5.0  # after an error
OFFSETS_EVERY_S = 2.0

Key = tuple[str, Data | File]
Partition = tuple[str, int]  # topic and number


class InputWatch(Protocol):
    """Polls for the input of one trigger."""

    busy: bool
    news: tuple[HistoryEvent, ...]  # from the last poll

    def poll(self, watched: WatchedInput | None, now: Now) -> DataArrived | None:
        """Return the input that is new since `watched`."""

    def folders(self) -> list[Path]:
        """Return the directories in which a write should prompt a poll."""

    def close(self) -> None:
        """Release resources."""


class InputWatcher:
    """Runs a polling task for each configured `data` and `file` trigger."""

    def __init__(self, home: str, controller: Controller) -> None:
        self._home, self._controller = home, controller
        self._streams = StreamsEngine(home, declared=self._declared)
        self._tasks: dict[Key, asyncio.Task[None]] = {}
        self._wakes: dict[Key, asyncio.Event] = {}
        self._triggers_by_watch: dict[int, set[Key]] = {}  # triggers to wake, by inotify watch descriptor
        self._inotify: DirectoryWatcher | None = None
        self._topics: dict[Key, TopicWatch] = {}
        self._read_at: dict[Key, StreamsEngine] = {}
        self._writing_offsets: asyncio.Task[None] | None = None
        self._is_clear = False
        self._event_tasks: frozenset[str] = frozenset()

    def start(self, state: State) -> None:
        """Start and cancel tasks to match the configuration."""
        if not self._is_clear:
            self._is_clear = True
            clear(Path(self._home), state)
        units = state.spec.units.values() if state.spec is not None else ()
        engine = state.spec.engines.get("streams", "embedded") if state.spec is not None else "embedded"
        self._streams = StreamsEngine(self._home, engine, self._declared, topic_location.read(self._home))
        for key, streams in list(self._read_at.items()):
            if streams != self._streams.for_unit(state.unit(key[0])):  # its topic location has changed
                self._drop(key)
        self._event_tasks = event_tasks(state.spec.units) if state.spec is not None else frozenset()
        desired = {
            (unit.full_name, trigger) for unit in units for trigger in unit.triggers if isinstance(trigger, Data | File)
        }
        if desired and self._inotify is None:
            self._inotify = DirectoryWatcher()
            asyncio.get_running_loop().add_reader(self._inotify.fd, self._on_inotify)
            self._writing_offsets = start_task(self._write_offsets())
        for key in self._tasks.keys() - desired:
            self._drop(key)
        for key in desired - self._tasks.keys():
            self._wakes[key] = asyncio.Event()
            if isinstance(key[1], Data):
                self._read_at[key] = self._streams.for_unit(state.unit(key[0]))
            self._tasks[key] = start_task(self._watch(key, self._wakes[key]))

    def topics_moved(self, state: State) -> None:
        """Poll again after the topics have moved or become reachable."""
        self.start(state)
        for key in self._read_at:
            self._wakes[key].set()

    def _declared(self, topic: str) -> TopicSpec | None:
        """Return a topic's current declaration."""
        spec = self._controller.state.spec
        return spec.topics.get(topic) if spec is not None else None

    def _drop(self, key: Key) -> None:
        self._tasks.pop(key).cancel()
        del self._wakes[key]
        self._topics.pop(key, None)
        self._read_at.pop(key, None)
        for number, keys in list(self._triggers_by_watch.items()):
            keys.discard(key)
            if not keys and self._inotify is not None:
                self._inotify.unwatch(number)
                del self._triggers_by_watch[number]

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Pick up a changed configuration, and wake the watchers whose trigger state was committed."""
        if PLATFORM_KEY in keys:
            self.start(state)
        for key, wake in self._wakes.items():
            if trigger_state_key(key[0]) in keys:
                wake.set()

    def close(self) -> None:
        """Cancel all tasks and close the inotify descriptor."""
        for task in self._tasks.values():
            task.cancel()
        if self._writing_offsets is not None:
            self._writing_offsets.cancel()
        if self._inotify is not None:
            asyncio.get_running_loop().remove_reader(self._inotify.fd)
            self._inotify.close()

    async def _watch(self, key: Key, wake: asyncio.Event) -> None:
        unit, trigger = key
        watch: InputWatch = (
            TopicWatch(self._read_at[key], unit, trigger)
            if isinstance(trigger, Data)
            else FolderWatch(Path(self._home), unit, trigger)
        )
        is_events = trigger.source == EVENTS_TOPIC
        if isinstance(watch, TopicWatch) and trigger.absent_s is None and not is_events:
            self._topics[key] = watch
        pause_s = min(POLL_S, trigger.stable_s / 4) if isinstance(trigger, File) else POLL_S
        if isinstance(trigger, Data) and self._read_at[key].is_remote and not is_events:
            pause_s = REMOTE_POLL_S
        last_error = ""
        watched_dirs: set[Path] = set()
        loop = asyncio.get_running_loop()
        polling: asyncio.Future[DataArrived | None] = loop.create_future()
        polling.set_result(None)
        try:
            while True:
                wake.clear()
                wait_s, started_at = pause_s, loop.time()
                if is_events and isinstance(watch, TopicWatch):
                    watch.ignored = self._event_tasks
                try:
                    polling = loop.run_in_executor(None, watch.poll, self._watched(key), self._controller.now())
                    event = await asyncio.shield(polling)
                    last_error = ""
                except Exception as error:  # no record content may crash this process
                    if str(error) != last_error:
                        last_error = str(error)
                        log(f"{unit} cannot check {trigger.source} for new input: {last_error}")
                    event, wait_s = None, RETRY_S
                if event is not None:
                    self._controller.report(event, *watch.news)
                if isinstance(watch, FolderWatch) and watch.useless:
                    clear(Path(self._home), self._controller.state, watch.useless)
                    watch.useless = []
                for directory in set(watch.folders()) - watched_dirs:
                    self._add_watch(directory, key, watched_dirs)
                await asyncio.sleep(max(POLL_S_MIN, loop.time() - started_at))  # poll at most half of the time
                if event is not None or not watch.busy:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(wait_s):  # `wait_for` in Python 3.11 can swallow a cancellation
                            await wake.wait()
        finally:
            polling.add_done_callback(lambda _: watch.close())  # a running thread cannot be interrupted

    async def _write_offsets(self) -> None:
        """Periodically publish the triggers' positions as consumer group offsets."""
        offsets = {False: GroupOffsets(), True: GroupOffsets()}  # movable tasks may read from a different broker
        while True:
            await asyncio.sleep(OFFSETS_EVERY_S)
            reached: dict[StreamsEngine, dict[str, dict[Partition, int]]] = {}
            for key, watch in self._topics.items():
                groups = reached.setdefault(self._read_at[key], {})
                group = groups.setdefault(f"{TRIGGER_GROUP}{key[0]}", {})
                for partition, offset in [*watch.reached.items(), *self._records_in_use(key)]:
                    if partition in watch.reached:
                        group[partition] = min(offset, group.get(partition, offset))
            for streams, groups in reached.items():
                await asyncio.to_thread(offsets[streams.is_shared].write, streams, groups)

    def _records_in_use(self, key: Key) -> Iterator[tuple[Partition, int]]:
        """Yield the records of queued, active and retryable runs. Each start rereads them from the topic."""
        state, source = self._controller.state, key[1].source
        for name in spec.instance_names() if (spec := state.unit(key[0])) is not None else ():
            if (instance := state.instances.get(name)) is not None:
                for run in (*instance.starts, instance.run, instance.last if instance.again_at is not None else None):
                    if run is not None and run.trigger_input is not None and run.trigger_input.source == source:
                        yield from (((source, int(item.place)), item.number) for item in run.trigger_input.items)

    def _watched(self, key: Key) -> WatchedInput | None:
        """Return a trigger's committed state."""
        unit, trigger = key
        spec, trigger_state = self._controller.state.unit(unit), self._controller.state.trigger_states.get(unit)
        if spec is None or trigger_state is None or trigger not in spec.triggers:
            return None
        return trigger_state.watched.get(str(spec.triggers.index(trigger)))

    def _add_watch(self, directory: Path, key: Key, watched_dirs: set[Path]) -> None:
        assert self._inotify is not None
        with suppress(OSError):  # out of watches, or no directory yet; periodic polls cover it
            self._triggers_by_watch.setdefault(self._inotify.watch(directory), set()).add(key)
            watched_dirs.add(directory)

    def _on_inotify(self) -> None:
        assert self._inotify is not None
        for number in self._inotify.read():
            for key in self._wakes.keys() if number == -1 else self._triggers_by_watch.get(number, ()):
                self._wakes[key].set()


class GroupOffsets:
    """Commits the positions of `data` triggers as offsets of consumer groups, such as `trigger.main/alarm`.

    `hw topic lag` and other Kafka tools can then show a task's lag. The broker retains records by these offsets, but
    triggers resume from the positions in the store. Nothing is committed while the broker is unavailable.
    """

    def __init__(self) -> None:
        self._written: dict[str, dict[Partition, int]] = {}
        self._client: LastingClient | None = None

    def write(self, streams: StreamsEngine, reached: dict[str, dict[Partition, int]]) -> None:
        """Commit the offsets that have changed. Blocks."""
        changed = {
            group: offsets for group, offsets in reached.items() if offsets and self._written.get(group) != offsets
        }
        if not changed:
            return
        self._client = self._client or LastingClient(patience_s=0)
        try:
            with self._client.at(streams.place()) as cluster:
                for group, offsets in changed.items():
                    cluster.commit_offsets(group, offsets)
                    self._written[group] = offsets
        except Error, OSError:  # the next call tries again
            return
