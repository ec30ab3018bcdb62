"""The trial period of a Headworks version that `hw self-update` has just installed.

The launcher starts such a version at most three times (`host/launcher.py`), recording each attempt in advance. This
process records success once it has been ready for long enough. Until then it leaves the home's format unchanged
(`model/home_format.py`), so that the previous version can take over at any time.

Called by `__main__.py`, and by `api/monitoring/platform.py` when a command from another installation has changed boot's
settings.
"""

import asyncio
import os
import time
from contextlib import suppress
from pathlib import Path

from headworks.errors import Error
from headworks.foundation.timeline import timeline_of
from headworks.home import Layout
from headworks.host import launcher, platform_versions
from headworks.host.boot_process import renew_code, start_system_with
from headworks.host.platform_versions import last_line
from headworks.host.process_log import log
from headworks.host.releases.folders import AppFolder, remove_old
from headworks.model.events import HistoryEvent
from headworks.model.health.conditions import Condition
from headworks.model.home_format import FORMAT
from headworks.model.releases.releases import OF_PLATFORM
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.controller import Controller


class OwnVersion:
    """The version of this process. `number` is 0 unless the launcher started it."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self.number = int(os.environ.pop(launcher.VARIABLE, None) or 0)
        versions = platform_versions.versions_of(home) if self.number else None
        self._own_version = versions.get(self.number) if versions is not None else None
        is_current = versions is not None and versions.current == self.number
        self.on_trial = is_current and self._own_version is not None and self._own_version.state == "trial"
        self._settings_at = 0

    def _renew_launcher(self) -> None:
        """Replace the launcher that the `hw` of the previous version has installed."""
        try:
            platform_versions.install_launcher(self._home)
        except OSError as error:
            log(f"cannot update the launcher: {error.strerror}")

    def keep_launcher(self) -> None:
        """Restore the launcher in boot's settings if an older installation has replaced it. Usually costs one stat."""
        if not self.number:
            return
        with suppress(OSError, ValueError, LookupError):
            changed_at = os.stat(self._home / Layout.BOOT_SETTINGS).st_mtime_ns
            if changed_at != self._settings_at:
                argv = platform_versions.launcher_argv(self._home)
                if argv and start_system_with(self._home, argv):
                    log(
                        "another Headworks installation was configured to start the system process; restoring "
                        "the launcher"
                    )
                self._settings_at = os.stat(self._home / Layout.BOOT_SETTINGS).st_mtime_ns

    async def follow(self, controller: Controller, boot_connection: BootConnection, format: int) -> None:
        """Wait out the trial period, record the result, update boot's code copy and delete unneeded environments."""
        if self._own_version is None:
            return
        with suppress(OSError, ValueError):
            await asyncio.to_thread(platform_versions.record_fallback, self._home, self.number)
        if problem := await asyncio.to_thread(platform_versions.broken_version, self._home):
            fault = Condition("version", problem, platform_versions.REINSTALL, final=True)
            controller.conditions.set("version", [fault])
        await asyncio.to_thread(self._report_versions, controller)
        await asyncio.sleep(self._own_version.healthy_for_s)
        controller.die("before_proof")
        if self.on_trial and await asyncio.to_thread(platform_versions.prove, self._home, self.number):
            controller.die("after_proof")
        if self._has_passed():
            await asyncio.to_thread(self._renew_launcher)
        await asyncio.to_thread(self._report_versions, controller)
        await asyncio.to_thread(renew_code, self._home)
        with suppress(Error):  # boot is unavailable; left to the next system process
            runs = (await boot_connection.boot.call("list"))["runs"]
            start_times = [float(run["started_at"]) for run in runs if not run.get("ended") and run["kind"] != "system"]
            await asyncio.to_thread(self._remove_old, start_times)
            if self.on_trial and format < FORMAT:
                log(f"the next system process will migrate the home directory from format {format} to {FORMAT}")
                await boot_connection.boot.call("system", action="restart")

    def _has_passed(self) -> bool:
        versions = platform_versions.versions_of(self._home)
        version = versions.get(self.number) if versions is not None and versions.current == self.number else None
        return version is not None and version.state == "good"

    def _report_versions(self, controller: Controller) -> None:
        """Report an event for each version whose state has changed since it was last reported."""
        with suppress(OSError, ValueError), platform_versions.changed(self._home) as record:
            for version in record["versions"]:
                name, state, reason = version["name"], version["state"], version["reason"]
                if state == version.get("told") or state == "removed":
                    continue
                version["told"] = state
                if state == "trial":
                    controller.report(_event("UpgradeStarted", f"updating Headworks to {name}", to=name))
                elif state == "good":
                    controller.report(_event("UpgradeDone", f"Headworks {name} passed its trial period", release=name))
                else:
                    text = f"Headworks {name} failed and was rolled back: {last_line(reason)}"
                    controller.report(_event("UpgradeFailed", text, release=name, reason=reason))

    def _remove_old(self, started_at: list[float]) -> None:
        app, now = AppFolder(self._home, OF_PLATFORM), timeline_of(self._home).now()
        if (
            now.jump
            and not now.jump.at_boot
            and any(now.wall - at > now.elapsed - now.jump.noticed for at in started_at)
        ):
            return  # start times from before a clock step do not reveal the version of a run

        def needed() -> set[str]:
            versions = platform_versions.versions_of(self._home)
            if versions is None:  # corrupt: keep everything
                return {path.name for path in app.versions.iterdir()}
            return platform_versions.needed(versions, started_at)

        with suppress(OSError):
            if removed := set(remove_old(app, needed)):
                log(f"removed Headworks {', '.join(sorted(removed))}")
                with platform_versions.changed(self._home) as record:
                    for version in record["versions"]:
                        if version["name"] in removed and version["state"] == "good":
                            version["state"] = "removed"


def _event(kind: str, text: str, **data: str) -> HistoryEvent:
    return HistoryEvent(kind, OF_PLATFORM, time.time(), text, data)
