"""Upgrades the platform itself: install, rehearse, switch, and wait until the new version has proved itself.

Until the switch nothing of the platform changes. From then on the launcher and the new system process do the rest, also
without this command (`host/launcher.py`, `system/startup/version_trial.py`).

Who calls this: `cli/commands/self_update.py`, and `cli/commands/apps.py` for rollbacks.
"""

from __future__ import annotations

import os
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import click
import msgspec

from headworks.cli.context import CliContext
from headworks.cli.platform_upgrade.environment import VersionSource, make
from headworks.cli.platform_upgrade.packages import ask_python, installed
from headworks.cli.platform_upgrade.rehearsal import READY_S, rehearse
from headworks.client import Answer
from headworks.client.find_home import not_running
from headworks.durations import span
from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.exit_codes import Exit
from headworks.home import Layout
from headworks.host import launcher
from headworks.host.accounts import login_name
from headworks.host.boot_client_blocking import ask
from headworks.host.boot_process import hello, saved_env, system_argv
from headworks.host.platform_versions import (
    Version,
    Versions,
    changed,
    create,
    defect,
    prove,
    running_version,
    switch,
    versions_of,
)
from headworks.host.releases.folders import ReleaseFolder
from headworks.host.unit_python import is_made_for_us
from headworks.model.releases import OF_PLATFORM
from headworks.operations.releases.build_account import check_owner
from headworks.store.sqlite.backup import format_of
from headworks.streams.log.recovery import redo_replay

LOOK_S = 0.2
FORMAT_S = 30.0  # after its proof, so long the format of a new version is waited for
LATE_S = 5.0  # a version that cannot prove itself, because it is too old for that, is proved by this command
BACKUP = "run `hw backup FILE` before updating to keep a copy that the old version can read"


@dataclass(frozen=True)
class UpdateOptions:
    """Options of the commands."""

    only_plan: bool = False
    detach: bool = False
    timeout_s: float | None = None
    healthy_for_s: float = 60.0


def upgrade(cli: CliContext, text: str, how: UpdateOptions) -> None:
    """Bring another version in. Exit 6 when it has failed and the one before runs again."""
    home, source = cli.home, VersionSource.read(text)
    found, running = _versions(home)
    began = time.monotonic()
    cli.message(f"installing {text or 'the newest version of Headworks'} for {cli.platform}")
    template = sys.executable if defect(home, running) else _python(home, running)
    made = make(home, source, template, lambda: [one.name for one in _versions(home)[0].versions])
    try:
        cli.message(f"Headworks {made.name} installed in {span(time.monotonic() - began)}")
        format = _rehearsed(home, made.python, made.name, how)
        answer = _plan(home, running, made.name, format)
        if how.only_plan:
            cli.show(answer, lambda shown, _: plan_lines(shown), lambda shown: [shown["to"]])
            made.folder.discard()
            return
        if cli.is_person:
            for line in plan_lines(answer):
                cli.message(line)
        number, python = max(one.number for one in found.versions) + 1, f"version/{made.name}/bin/python"
        new = Version(
            number, made.name, python, "trial", text or "latest", login_name(), time.time(), how.healthy_for_s
        )
        _begin(home, found, running, new)
    except BaseException:
        made.folder.discard()
        raise
    made.folder.complete()
    _follow(cli, answer, new, how)


def roll_back(cli: CliContext, name: str | None, how: UpdateOptions) -> None:
    """Return to a version that has proved itself, by default to the last one. It gives way if it does not start."""
    home = cli.home
    found, running = _versions(home, may_be_on_trial=True)
    if running.state == "trial" and name in (None, launcher.proved(msgspec.to_builtins(found))[0]["name"]):
        _take_back(cli, how)
        return
    older = sorted(
        (one for one in found.versions if one.state == "good" and one.number != found.current),
        key=lambda one: -one.proved_at,
    )
    chosen = next((one for one in older if name in (None, one.name)), None)
    if chosen is None:
        known = ", ".join(one.name for one in older)
        hint = f"installed versions: {known}" if known else "install another version with `hw self-update`"
        raise NotFound(f"cannot roll Headworks back to {name or 'an earlier version'}: it is not installed", hint=hint)
    answer = _plan(home, running, chosen.name, _rehearsed(home, _python(home, chosen), chosen.name, how))
    if how.only_plan:
        cli.show(answer, lambda shown, _: plan_lines(shown), lambda shown: [shown["to"]])
        return
    new = msgspec.structs.replace(chosen, state="trial", healthy_for_s=0.0, starts=0, started_at=0.0, ended_at=None)
    redo_replay.suspend(home)  # an older version may not know the log
    switch(home, new)
    _restart(home)
    _follow(cli, answer, new, how)


def _folder(home: Path) -> Path:
    return home / Layout.PLATFORM_VERSIONS


def _python(home: Path, version: Version) -> str:
    return str(_folder(home) / version.python)


def _take_back(cli: CliContext, how: UpdateOptions) -> None:
    """End the trial of the current version now."""
    with changed(cli.home) as record:
        if launcher.current(record)["state"] == "trial":
            launcher.reject(record, f"rolled back by {login_name()}", time.time())
    _restart(cli.home)
    found, running = _versions(cli.home)
    _follow(cli, _plan(cli.home, found.versions[-1], running.name, _format(cli.home)), running, how)


def _versions(home: Path, *, may_be_on_trial: bool = False) -> tuple[Versions, Version]:
    """All versions, and the one that runs. Before the first upgrade there is one: the installation that boot starts."""
    if not (home / Layout.BOOT_SETTINGS).exists():
        raise NotFound("cannot update Headworks: no platform exists", hint=not_running(home).hint)
    check_owner(home)
    if (found := versions_of(home)) is not None:
        running = found.get(found.current)
        assert running is not None
        if running.state == "trial" and not may_be_on_trial:
            hint = "check the progress with `hw versions`, or abort with `hw rollback headworks`"
            raise Conflict(
                f"cannot update Headworks: version {running.name} is still in its trial period",
                hint=hint,
                code="on_trial",
            )
        return found, running
    python = system_argv(home)[0]
    package = installed(ask_python(python).path).get(OF_PLATFORM)
    if package is None:
        raise Refused(
            f"cannot update Headworks: it is not installed for {python}", hint="run `hw up` to repair the installation"
        )
    now = time.time()
    first = Version(1, package.version, python, "good", str(Path(python).parent.parent), at=now, proved_at=now)
    return Versions(1, (first,)), first


def _rehearsed(home: Path, python: str, name: str, how: UpdateOptions) -> int:
    """The format in which a version leaves the state. Raises Error when it does not start."""
    place = ReleaseFolder.create(home)
    try:
        ready_s = READY_S if how.timeout_s is None else min(READY_S, how.timeout_s)
        return rehearse(home, python, place.path / "home", ready_s)
    except Error as error:
        hint = f"{error.hint}\nthe platform was not changed"
        raise Error(f"cannot use Headworks {name}: {error.message}", hint=hint, code="not_ready") from None
    finally:
        place.discard()


def _plan(home: Path, running: Version, name: str, format: int) -> Answer:
    """`hw.upgrade/1`. `format`: of the home, now and once the new version has proved itself."""
    answer = {"schema": "hw.upgrade/1", "app": OF_PLATFORM, "from": running.name, "to": name, "release": None}
    return {**answer, "request": None, "waves": [], "format": [_format(home), format]}


def _format(home: Path) -> int:
    """The format of the home; 0 for one whose platform has not begun."""
    return format_of(home / Layout.STORE_FILE) if (home / Layout.STORE_FILE).exists() else 0


def plan_lines(answer: Answer) -> list[str]:
    """What the upgrade changes, and what not."""
    before, after = answer["format"]
    lines = [f"Headworks: {answer['from']} → {answer['to']}", "  units and the boot process keep running"]
    if after > before > 0:
        lines.append(
            f"  the home directory will be migrated to format {after}, which {answer['from']} cannot read; {BACKUP}"
        )
    return lines


def _begin(home: Path, found: Versions, running: Version, new: Version) -> None:
    if versions_of(home) is None:
        python = ask_python(running.python)
        path = saved_env(home).get("PATH", "")
        shared = not is_made_for_us(python.prefix, python.base_prefix, python.packages, path)
        create(home, running, os.path.dirname(running.python) if shared else "")
    redo_replay.suspend(home)
    switch(home, new)
    _restart(home)


def _restart(home: Path) -> None:
    """Have boot start the launcher, if the platform runs."""
    with suppress(Unavailable):
        ask(home, "system", action="restart")


def _follow(cli: CliContext, answer: Answer, new: Version, how: UpdateOptions) -> None:
    """Wait until the version has proved itself, and answer."""
    code = Exit.OK
    if hello(cli.home) is None:
        told = f"Headworks {new.name} starts with the next `hw up`"
    elif how.detach:
        told = f"starting Headworks {new.name}; run `hw versions` to see the result"
    else:
        told, code = _Follower(cli, new, how, answer["format"][1]).wait()
    status = {Exit.OK: "done", Exit.TIMEOUT: "open"}.get(code, "failed")
    result = {**answer, "release": new.number, "status": status, "result": told}
    cli.show(result, lambda shown, _: [shown["result"]], lambda shown: [shown["to"]])
    if code:
        raise click.exceptions.Exit(code)


class _Follower:
    """Watches a version until it has proved itself, and the home has its `format`: that takes another system process,
    and a command that comes meanwhile would be refused.
    """

    def __init__(self, cli: CliContext, new: Version, how: UpdateOptions, format: int) -> None:
        self._cli, self._new, self._how, self._format = cli, new, how, format
        self._pid: int | None = None
        self._since = 0.0
        self._told: set[str] = set()

    def wait(self) -> tuple[str, Exit]:
        """The result as a sentence, and its exit code: 6 when the version has failed, 124 when the time is over."""
        deadline = time.monotonic() + self._how.timeout_s if self._how.timeout_s is not None else None
        while True:
            found = versions_of(self._cli.home)
            version = found.get(self._new.number) if found is not None else None
            if found is None or version is None or version.state == "rejected":
                self._cli.message(
                    version.reason if version is not None else "the record of the new version is missing", "dim"
                )
                return f"Headworks {self._new.name} failed; rolled back to the previous version", Exit.ROLLED_BACK
            has_format = version.state == "good" and self._has_format(version)
            serves_s = self._serves_s()
            if has_format and serves_s:
                return f"Headworks {version.name} is running", Exit.OK
            if version.state == "trial" and serves_s > version.healthy_for_s + LATE_S:
                prove(self._cli.home, version.number)
            if deadline is not None and time.monotonic() > deadline:
                return f"Headworks {version.name} is still in its trial period; see `hw versions`", Exit.TIMEOUT
            time.sleep(LOOK_S)

    def _has_format(self, version: Version) -> bool:
        with suppress(Unavailable):  # the store is being changed
            if _format(self._cli.home) >= self._format:
                return True
        return time.time() > version.proved_at + FORMAT_S

    def _serves_s(self) -> float:
        """For how long the same process of the new version has been ready."""
        boot = hello(self._cli.home)
        if boot is None:
            raise Unavailable("cannot follow the update: the platform is down", hint="run `hw up` to resume the update")
        system = boot["system"]
        own = running_version(self._cli.home, system["pid"]) if system["state"] == "up" else None
        if own is None or own.number != self._new.number:
            self._pid = None
            return 0.0
        if system["pid"] != self._pid:
            self._pid, self._since = system["pid"], time.monotonic()
            if self._new.healthy_for_s:
                wait = span(self._new.healthy_for_s)
                self._print_once(f"Headworks {self._new.name} is responding and must stay healthy for {wait}")
        return max(LOOK_S / 10, time.monotonic() - self._since)

    def _print_once(self, text: str) -> None:
        if text not in self._told:
            self._told.add(text)
            self._cli.message(text)
