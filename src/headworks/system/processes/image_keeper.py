"""Pulls missing images in the background, as after a restore, and removes unused images and leftover containers."""

import asyncio
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future

from headworks.errors import Error
from headworks.home import Layout
from headworks.host.cgroups.run_group import group_name
from headworks.host.containers.pins import images_of
from headworks.host.containers.podman import Podman
from headworks.host.containers.support import require_machine
from headworks.host.process_log import log
from headworks.model.health.conditions import Condition
from headworks.model.specs import PlatformSpec
from headworks.model.state import State
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat
lazy from headworks.config.outbound import outbound_variables
lazy from headworks.host.containers.images import ImageStore

RETRY_S = 60.0
SWEEP_S = 3600.0


class ImageKeeper:
    """Keeps the image store in line with the configuration. It is idle on a platform without containers."""

    def __init__(self, home: str, controller: Controller) -> None:
        self._home, self._controller = home, controller
        self._wake = asyncio.Event()
        self._spec: PlatformSpec | None = None
        self._next_sweep = 0.0
        controller.on_commit.append(self._on_commit)

    async def follow(self) -> None:
        """Run until cancelled."""
        await repeat(self._turn, self._wake)

    def close(self) -> None:
        """Leave no podman process behind when the platform shuts down."""
        if self._controller.state.shutting_down:
            Podman(self._home).stop_pause_process()

    def _on_commit(self, state: State, _: set[str]) -> None:
        if state.spec is not self._spec:
            self._spec = state.spec
            self._wake.set()

    async def _turn(self) -> float | None:
        if self._active_images() or os.path.isdir(f"{self._home}/{Layout.CONTAINERS}"):
            faults = await _in_daemon_thread(self._reconcile)
            self._controller.conditions.set("images", faults)
            return RETRY_S if faults else SWEEP_S
        self._controller.conditions.set("images", [])
        return None

    def _active_images(self) -> list[str]:
        spec = self._controller.state.spec
        return images_of(unit for unit in spec.units.values() if unit.here != ()) if spec else []

    def _reconcile(self) -> list[Condition]:
        store = ImageStore(self._home, outbound_variables)
        faults = [fault for image in self._active_images() if (fault := self._pull(store, image))]
        if not faults and time.monotonic() >= self._next_sweep:
            self._next_sweep = time.monotonic() + SWEEP_S
            try:
                self._sweep(store)
            except (Error, OSError) as error:
                log(f"cannot remove unused containers and images: {error}")
        return faults

    def _pull(self, store: ImageStore, image: str) -> Condition | None:
        try:
            if store.find(image) is None:
                require_machine()
                store.ensure([image], log)
        except (Error, OSError, ValueError) as error:
            reason, hint = (error.message, error.hint) if isinstance(error, Error) else (str(error), "")
            return Condition(f"image:{image}", f"a container image is missing ({reason})", hint, "hw status")
        return None

    def _sweep(self, store: ImageStore) -> None:
        containers = store.podman.containers()
        state = self._controller.state  # read afterwards, so that it has every run whose container was listed
        live = {group_name(instance.run.id) for instance in state.instances.values() if instance.run is not None}
        store.podman.remove_containers([name for name in containers if name.startswith("run-") and name not in live])
        running = images_of(filter(None, map(state.spec_of, state.instances.values())))
        store.prune({*self._active_images(), *running})
        for release in state.releases.values():  # a rollback after a restore must not wait for a pull
            for image in images_of(unit for unit in release.spec.units.values() if unit.here != ()):
                if fault := self._pull(store, image):
                    log(fault.text)


async def _in_daemon_thread(work: Callable[[], list[Condition]]) -> list[Condition]:
    """Unlike with `asyncio.to_thread`, a long pull does not delay the exit of the process."""
    result = Future[list[Condition]]()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(work())
        except Exception as error:
            result.set_exception(error)

    threading.Thread(target=run, name="images", daemon=True).start()
    return await asyncio.wrap_future(result)
