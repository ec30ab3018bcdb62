"""Follows the conditions that the server reports, to find those that last without an alert."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from headworks.client import Client
from headworks.errors import Error
from headworks.names import EVERY
from support.endurance import checker
from support.endurance.checker import Condition
from support.endurance.configuration import ALERT_AFTER_S
from support.endurance.world import World

POLL_S = 1.0
LASTING_S = ALERT_AFTER_S + 20  # with a margin for a busy machine
STAGE_CAUSES = ("topics:", "store:writes", "node:", "main/db", "hung:main/db", "crashes:main/db")


class Watcher:
    def __init__(self, world: World) -> None:
        self._world = world
        self._since: dict[str, float] = {}  # by condition ID
        self._alerts_before: dict[str, int] = {}
        self._unalerted: dict[Condition, int] = {}  # with the number of alerts before it appeared

    def current(self) -> list[Condition]:
        """The conditions of all nodes, as in `hw status --json`."""
        status = Client(self._world.server.home, node=EVERY).at_once().call("GET", "/v1/platform")
        return [
            Condition(each["id"], each["kind"], each["text"], tuple(each["affects"]), each["node"], each["pending"])
            for each in status["conditions"]
        ]

    def silent(self) -> list[str]:
        """Check that every lasting condition has had an alert."""
        alerts = self._world.receiver.alerts
        return [
            violation
            for condition, count in list(self._unalerted.items())
            for violation in checker.silent_conditions([condition], alerts[count:])
        ]

    def poll(self) -> None:
        receiver, now = self._world.receiver, time.monotonic()
        try:
            conditions = {condition.id: condition for condition in self.current()}
        except Error, OSError:
            self._since = dict.fromkeys(self._since, now)  # a server that is down sends no alerts
            return
        for cleared in self._since.keys() - conditions.keys():
            self._world.trace(f"  - {cleared}")
            del self._since[cleared]
        has_cause = any(about.startswith(STAGE_CAUSES) for about in list(receiver.open_alerts))
        for condition in conditions.values():
            if condition.id not in self._since:
                self._world.trace(f"  + {condition.id} [{condition.kind}, {condition.node}]: {condition.text}")
                self._since[condition.id], self._alerts_before[condition.id] = now, len(receiver.alerts)
            if condition.is_consequence or (condition.kind == "stage" and has_cause):  # one alert per cause
                self._since[condition.id] = now
            elif now - self._since[condition.id] > LASTING_S and condition.id not in receiver.open_alerts:
                self._unalerted.setdefault(condition, self._alerts_before[condition.id])


@contextmanager
def watching(world: World) -> Iterator[Watcher]:
    watcher, stopped = Watcher(world), threading.Event()

    def watch() -> None:
        while not stopped.wait(POLL_S):
            watcher.poll()

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield watcher
    finally:
        stopped.set()
        thread.join()
