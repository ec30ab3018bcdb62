"""Upgrades the platform itself: install, test-start, switch, and wait for the new version to pass its trial.

Nothing changes before the switch. After it, the launcher and the new system process finish the upgrade, even without
this command (`host/launcher.py`, `system/startup/version_trial.py`).

Called by `cli/commands/self_update.py`, and by `cli/commands/apps.py` for rollbacks.
"""

import os
import sys
import time
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.client import Answer
from headworks.client.find_home import label, not_running
from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.foundation.durations import span
from headworks.home import Layout
from headworks.host import launcher
from headworks.host.accounts import login_name
from headworks.host.boot_client_blocking import send_request
from headworks.host.boot_process import hello, saved_env, system_argv
from headworks.host.platform_versions import (
    Version,
    Versions,
    changed,
    create,
    defect,
    running_version,
    switch,
    versions_of,
)
from headworks.host.releases.folders import AppFolder, ReleaseFolder
from headworks.host.unit_python import is_made_for_us
from headworks.model.releases.releases import OF_PLATFORM
from headworks.operations.extra_packages import applied_extras, require_extras
from headworks.operations.listener import Reporter
from headworks.operations.releases.build_account import check_owner
from headworks.operations.self_update.environment import UpdateOptions, VersionSource, make
from headworks.operations.self_update.installation import activate_interpreter, is_installed_version
from headworks.operations.self_update.packages import extras_of, inspect_python, installed
from headworks.operations.self_update.rehearsal import READY_TIMEOUT_S, rehearse, rejected_settings
from headworks.operations.self_update.upgrade_notes import notes_of
from headworks.store.sqlite.backup import format_of

POLL_INTERVAL_S = 0.2
MIGRATION_TIMEOUT_S = 30.0  # how long to wait for the format migration after the trial
BACKUP = "run `hw backup FILE` before updating to keep a copy that the old version can read"


def upgrade(report: Reporter, home: Path, text: str, options: UpdateOptions, *, explain: bool) -> Answer:
    """Install and activate another version, and return `hw.upgrade/1`. `explain` reports the plan first."""
    source = VersionSource.read(text)
    if source.path is not None and is_installed_version(source.path):
        return _use_installation(report, home, source.path.resolve(), source.extras, options)
    versions, running = _versions(home)
    started_at = time.monotonic()
    report(f"installing {text or 'the newest version of Headworks'} for {label(home)}")
    template = sys.executable if defect(home, running) else _python(home, running)
    environment = make(home, source, template, lambda: [version.name for version in _versions(home)[0].versions])
    try:
        if environment.warning:
            report(f"warning: {environment.warning}", "yellow")
        report(f"Headworks {environment.name} installed in {span(time.monotonic() - started_at)}")
        format = _test_start(home, environment.python, environment.name, options)
        plan = plan_of(home, running.name, environment.name, format)
        _report_changes(report, home, running, environment.python)
        if options.only_plan:
            environment.folder.discard()
            return plan
        if explain:
            for line in plan_lines(plan):
                report(line)
        number, python = (
            max(version.number for version in versions.versions) + 1,
            f"version/{environment.name}/bin/python",
        )
        new = Version(
            number,
            environment.name,
            python,
            "trial",
            text or "latest",
            login_name(),
            time.time(),
            options.healthy_for_s,
        )
        activate_interpreter(environment.folder.path)
        _begin(home, versions, running, new)
    except BaseException:
        environment.folder.discard()
        raise
    environment.folder.complete()
    return _follow(report, home, plan, new, options)


def _use_installation(
    report: Reporter, home: Path, directory: Path, extras: frozenset[str], options: UpdateOptions
) -> Answer:
    """Switch to a version that a bundle has installed outside the home, without copying it."""
    python = str(directory / "bin/python")
    versions, running = _versions(home, may_be_on_trial=True)
    if running.python == python:
        plan = plan_of(home, running.name, running.name, home_format(home))
        return {**plan, "status": "done", "result": f"the platform already uses Headworks {running.name}"}
    if running.state == "trial" and hello(home) is None and not options.only_plan:  # it would never end
        _abort_trial(report, home, options)
    versions, running = _versions(home)
    _keep_extras(report, home, running, python, options)
    if not defect(home, running):
        extras |= _extras(_python(home, running))
    if missing := ",".join(sorted(extras - _extras(python))):
        hint = f"install its bundle again with `--extras {missing}`, or pass the bundle to this command"
        raise Refused(f"cannot use {directory}: it lacks the extras {missing}", hint=hint)
    for version in versions.versions:
        if version.python == python and version.state == "good" and version is not running:
            return roll_back(report, home, version.name, options)
    plan = plan_of(home, running.name, directory.name, _test_start(home, python, directory.name, options))
    _report_changes(report, home, running, python)
    if options.only_plan:
        return plan
    number = max(version.number for version in versions.versions) + 1
    AppFolder(home, OF_PLATFORM).versions.mkdir(mode=0o755, parents=True, exist_ok=True)
    source = str(directory)
    new = Version(number, directory.name, python, "trial", source, login_name(), time.time(), options.healthy_for_s)
    _begin(home, versions, running, new)
    return _follow(report, home, plan, new, options)


def _extras(python: str) -> set[str]:
    return set(extras_of(installed(inspect_python(python).path)))


def _keep_extras(report: Reporter, home: Path, running: Version, python: str, options: UpdateOptions) -> None:
    """Install the extras in use that a switch to this interpreter would lose, or raise Refused."""
    lost = applied_extras(home)
    if not lost or not os.path.exists(python):  # the test start reports a missing interpreter
        return
    with suppress(Error):  # a broken version must not prevent a rollback
        packages = installed(inspect_python(python).path)
        lost -= set(extras_of(packages))
        if OF_PLATFORM in packages:  # an older version may not have the feature at all
            lost &= set(packages[OF_PLATFORM].metadata.get_all("Provides-Extra", []))
        lost &= _extras(_python(home, running))
    if lost and options.only_plan:
        report(f"that version lacks the extras {', '.join(sorted(lost))}, which the configuration needs", "yellow")
    elif lost:
        require_extras(report, home, lost, python)


def _report_changes(report: Reporter, home: Path, running: Version, python: str) -> None:
    if notes := notes_of(python, home, running.name):
        report(notes, "yellow")
    before = Path(_python(home, running)).resolve().name
    after = Path(python).resolve().name
    if before != after and "." in before and "." in after:
        advice = "reinstall plugins and packages that you have added to it"
        report(f"warning: the interpreter changes from {before} to {after}; {advice}", "yellow")
        retained = Path(_python(home, running)).parents[1]
        report(f"apps built with {before} use topics through {retained} until you rebuild them with `python -m venv`")


def roll_back(report: Reporter, home: Path, name: str | None, options: UpdateOptions) -> Answer:
    """Return to a version that passed its trial, by default the latest. The rollback is undone if it fails to start."""
    versions, running = _versions(home, may_be_on_trial=True)
    if running.state == "trial" and name in (None, launcher.proved(msgspec.to_builtins(versions))[0]["name"]):
        previous = msgspec.convert(launcher.proved(msgspec.to_builtins(versions))[0], Version)
        _keep_extras(report, home, running, _python(home, previous), options)
        return _abort_trial(report, home, options)
    older = sorted(
        (version for version in versions.versions if version.state == "good" and version.number != versions.current),
        key=lambda version: -version.proved_at,
    )
    older = [version for version in older if not version.is_removed]
    chosen = next((version for version in older if name in (None, version.name)), None)
    if chosen is None:
        known = ", ".join(version.name for version in older)
        hint = f"installed versions: {known}" if known else "install another version with `hw self-update`"
        raise NotFound(f"cannot roll Headworks back to {name or 'an earlier version'}: it is not installed", hint=hint)
    _keep_extras(report, home, running, _python(home, chosen), options)
    plan = plan_of(home, running.name, chosen.name, _test_start(home, _python(home, chosen), chosen.name, options))
    if errors := rejected_settings(home, _python(home, chosen)):
        heading = f"Headworks {chosen.name} rejects these settings. It may ignore them, or fail to restart their units."
        report("\n  ".join([heading, *errors]), "yellow")
    if options.only_plan:
        return plan
    new = msgspec.structs.replace(chosen, state="trial", healthy_for_s=0.0, starts=0, started_at=0.0, ended_at=None)
    switch(home, new)
    _restart(home)
    return _follow(report, home, plan, new, options)


def _versions_directory(home: Path) -> Path:
    return home / Layout.PLATFORM_VERSIONS


def _python(home: Path, version: Version) -> str:
    return str(_versions_directory(home) / version.python)


def _abort_trial(report: Reporter, home: Path, options: UpdateOptions) -> Answer:
    """End the trial of the current version now."""
    with changed(home) as record:
        if launcher.current(record)["state"] == "trial":
            launcher.reject(record, f"rolled back by {login_name()}", time.time())
    _restart(home)
    versions, running = _versions(home)
    return _follow(
        report, home, plan_of(home, versions.versions[-1].name, running.name, home_format(home)), running, options
    )


def _versions(home: Path, *, may_be_on_trial: bool = False) -> tuple[Versions, Version]:
    """All versions, and the current one.

    Before the first upgrade, the only one is the installation that boot starts.
    """
    if not (home / Layout.BOOT_SETTINGS).exists():
        raise NotFound("cannot update Headworks: no platform exists", hint=not_running(home).hint)
    check_owner(home)
    if (versions := versions_of(home)) is not None:
        running = versions.get(versions.current)
        assert running is not None
        if running.state == "trial" and not may_be_on_trial:
            hint = "check the progress with `hw versions`, or abort with `hw rollback headworks`"
            raise Conflict(
                f"cannot update Headworks: version {running.name} is still in its trial period",
                hint=hint,
                code="on_trial",
            )
        return versions, running
    python = system_argv(home)[0]
    package = installed(inspect_python(python).path).get(OF_PLATFORM)
    if package is None:
        raise Refused(
            f"cannot update Headworks: it is not installed for {python}", hint="run `hw up` to repair the installation"
        )
    now = time.time()
    first = Version(1, package.version, python, "good", str(Path(python).parent.parent), at=now, proved_at=now)
    return Versions(1, (first,)), first


def _test_start(home: Path, python: str, name: str, options: UpdateOptions) -> int:
    """Test-start a version and return the resulting state format. Raises Error if it does not start."""
    scratch = ReleaseFolder.create(home)
    try:
        ready_s = READY_TIMEOUT_S if options.timeout_s is None else min(READY_TIMEOUT_S, options.timeout_s)
        return rehearse(home, python, scratch.path / "home", ready_s)
    except Error as error:
        hint = f"{error.hint}\nthe platform was not changed"
        raise Error(f"cannot use Headworks {name}: {error.message}", hint=hint, code="not_ready") from None
    finally:
        scratch.discard()


def plan_of(home: Path, running: str, name: str, format: int) -> Answer:
    """Return `hw.upgrade/1`. Its `format` is that of the home, now and after the new version's trial."""
    response = {"schema": "hw.upgrade/1", "app": OF_PLATFORM, "from": running, "to": name, "release": None}
    return {**response, "request": None, "waves": [], "format": [home_format(home), format]}


def home_format(home: Path) -> int:
    """The format of the home; 0 if its platform has never started."""
    return format_of(home / Layout.STORE_FILE) if (home / Layout.STORE_FILE).exists() else 0


def plan_lines(response: Answer) -> list[str]:
    """Describe the effects of the upgrade."""
    before, after = response["format"]
    lines = [f"Headworks: {response['from']} → {response['to']}", "  units and the boot process keep running"]
    if after > before > 0:
        lines.append(
            f"  the home directory will be migrated to format {after}, which {response['from']} cannot read; {BACKUP}"
        )
    return lines


def _begin(home: Path, versions: Versions, running: Version, new: Version) -> None:
    if versions_of(home) is None:
        python = inspect_python(running.python)
        path = saved_env(home).get("PATH", "")
        shared = not is_made_for_us(python.prefix, python.base_prefix, python.packages, path)
        create(home, running, os.path.dirname(running.python) if shared else "")
    switch(home, new)
    _restart(home)


def _restart(home: Path) -> None:
    """Restart the system process through the launcher, if the platform is running."""
    with suppress(Unavailable):
        send_request(home, "system", action="restart")


def _follow(report: Reporter, home: Path, plan: Answer, new: Version, options: UpdateOptions) -> Answer:
    """Wait for the end of the trial, and add the result to the plan."""
    status = "done"
    if hello(home) is None:
        message = f"Headworks {new.name} starts with the next `hw up`"
    elif options.detach:
        message = f"starting Headworks {new.name}; run `hw versions` to see the result"
    else:
        message, status = _Follower(report, home, new, options, plan["format"][1]).wait()
    return {**plan, "release": new.number, "status": status, "result": message}


class _Follower:
    """Waits until a version has passed its trial and the home is migrated to its `format`.

    The migration restarts the system process, and a command issued in the meantime would be refused.
    """

    def __init__(self, report: Reporter, home: Path, new: Version, options: UpdateOptions, format: int) -> None:
        self._report, self._home, self._new, self._options, self._format = report, home, new, options, format
        self._pid: int | None = None
        self._since = 0.0
        self._reported: set[str] = set()

    def wait(self) -> tuple[str, str]:
        """Return the result message and the status: `done`, `failed`, or `open` after a timeout."""
        deadline = time.monotonic() + self._options.timeout_s if self._options.timeout_s is not None else None
        while True:
            versions = versions_of(self._home)
            version = versions.get(self._new.number) if versions is not None else None
            if versions is None or version is None or version.state == "rejected":
                self._report(
                    version.reason if version is not None else "the record of the new version is missing", "dim"
                )
                return f"Headworks {self._new.name} failed; rolled back to the previous version", "failed"
            has_format = version.state == "good" and self._has_format(version)
            serves_s = self._ready_for_s()
            if has_format and serves_s:
                return f"Headworks {version.name} is running", "done"
            if deadline is not None and time.monotonic() > deadline:
                return f"Headworks {version.name} is still in its trial period; see `hw versions`", "open"
            time.sleep(POLL_INTERVAL_S)

    def _has_format(self, version: Version) -> bool:
        with suppress(Unavailable):  # the store is being migrated
            if home_format(self._home) >= self._format:
                return True
        return time.time() > version.proved_at + MIGRATION_TIMEOUT_S

    def _ready_for_s(self) -> float:
        """How long the current process of the new version has been ready."""
        boot = hello(self._home)
        if boot is None:
            raise Unavailable("cannot follow the update: the platform is down", hint="run `hw up` to resume the update")
        system = boot["system"]
        own = running_version(self._home, system["pid"]) if system["state"] == "up" else None
        if own is None or own.number != self._new.number:
            self._pid = None
            return 0.0
        if system["pid"] != self._pid:
            self._pid, self._since = system["pid"], time.monotonic()
            if self._new.healthy_for_s:
                wait = span(self._new.healthy_for_s)
                self._report_once(f"Headworks {self._new.name} is responding and must stay healthy for {wait}")
        return max(POLL_INTERVAL_S / 10, time.monotonic() - self._since)

    def _report_once(self, text: str) -> None:
        if text not in self._reported:
            self._reported.add(text)
            self._report(text)
