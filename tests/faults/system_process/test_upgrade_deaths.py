"""After SIGKILL of the system process or boot at any step of a deployment, all units end up on the same release.

The scenarios are a `good` release, a `bad` one that is rolled back automatically, and `back`, as with `hw rollback`.
These tests use real processes; tests/simulation covers thousands of other interleavings.
"""

import json
import os
import random
import signal
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import msgspec
import psutil
import pytest

from headworks.home import Layout
from headworks.host.boot_process import install_boot, start_boot
from headworks.model.keys import deployment_key
from headworks.model.releases.releases import Release, Upgrade
from headworks.model.scheduling.triggers import Manual, OnStart
from headworks.model.specs import PlatformSpec, Probe, Ready, Restart, Stop, UnitSpec
from support.boot import next_boot_dies_at
from support.platform import Platform, running
from support.ports import own_folder
from support.processes import with_environment
from support.sizes import FIRST_SEED, size, slow_except
from support.waiting import TIMEOUT_S, wait_for

DEATHS = [f"{point}:{number}" for number in (1, 2) for point in ("before_commit", "after_commit")]
ROUNDS_MAX = 100  # of these deaths; more than an upgrade can have
DEATHS_MIN = 8
WAYS = ("good", "bad", "back")
POINTS_OF_STOP, POINTS_OF_START = ("in_stop", "before_ended"), ("after_intent", "after_spawn", "after_record")
BOOT_DEATHS = size("UPGRADE_BOOT_DEATHS", 2)  # per scenario; there are at most 24
NEXT, SOON = "WAIT_S_MAX = 2.0", "WAIT_S_MAX = 0.05"  # how long boot waits before it starts a system process that fails


class Shop:
    """A deployed app: a migration, a service with one instance, and one with two."""

    def __init__(self, platform: Platform) -> None:
        self.platform, self.home, self.number = platform, platform.home, 0

    def deploy(self, word: str) -> str:
        """Request the next release and return its name. A `bad` release fails its smoke test in the last wave."""
        self.number += 1
        name = f"{word}-{self.number}"
        (self.home / "modules/shop/version" / name).mkdir(parents=True)
        smoke = (Probe("exec", ("false" if word == "bad" else "true",), every_s=0.1, failures=1),)
        units = [
            UnitSpec("shop", "migrate", "task", ("sh", "-c", f"echo {name} >> {self.home}/migrations"), "/",
                     triggers=(Manual(),), upgrade=Upgrade(0)),
            *(UnitSpec("shop", unit, "service", ("sh", "-c", f"exec sleep 1000 # {name}"), "/", triggers=(OnStart(),),
                       instances=count, ready=Ready("spawned"), stop=Stop(grace_s=1.0), restart=Restart(burst=1000),
                       upgrade=Upgrade(wave, smoke if unit == "api" else (), healthy_for_s=0.1))
              for wave, (unit, count) in enumerate((("feed", None), ("api", 2)), 1)),
        ]  # fmt: skip
        spec = PlatformSpec("test", {unit.full_name: unit for unit in units})
        release = Release("shop", name, f"digest of {name}", spec, source="folder")
        status, answer = self.platform.call("POST", "/v1/apps/shop/releases", msgspec.to_builtins(release))
        assert status == 202, answer
        return name

    def prepare(self, way: str) -> None:
        """A rollback needs an earlier release."""
        if way == "back" and not self.earlier():
            self.has_exactly(self.deploy("good"))

    def earlier(self) -> list[str]:
        """The releases that have run before the current one."""
        known = self.platform.get("/v1/apps/shop/releases")["releases"]
        current = next(release["number"] for release in known if release["state"] == "current")
        return [release["name"] for release in known if release["state"] == "released" and release["number"] < current]

    def begin(self, way: str) -> str:
        """Begin a change; the release that has to run after it."""
        if way != "back":
            before, name = self.is_over()["release"], self.deploy(way)
            return name if way == "good" else before
        earlier = self.earlier()[-1]
        status, answer = self.platform.call("POST", "/v1/apps/shop/rollback", {})
        assert status == 202, answer
        return earlier

    def begin_with_deaths(self, way: str, deaths: list[str]) -> str:
        """Like `begin`, but system processes crash from the first commit on. Boot is suspended until then."""
        boot, system = self.platform.boot_pid(), self.platform.system_pid()
        os.kill(boot, signal.SIGSTOP)
        try:
            expected = self.begin(way)
            (self.home / "runtime/system/die_at").write_text("\n".join(deaths * ROUNDS_MAX))
            os.kill(system, signal.SIGKILL)
        finally:
            os.kill(boot, signal.SIGCONT)
        return expected

    def deaths_left(self) -> int:
        return len((self.home / "runtime/system/die_at").read_text().splitlines())

    def end_deaths(self) -> None:
        (self.home / "runtime/system/die_at").unlink()
        self.platform.kill_system()

    def is_over(self) -> Any:
        """Return the app once no upgrade is in progress."""
        (shop,) = [app for app in self.platform.get("/v1/apps")["apps"] if app["name"] == "shop"]
        return shop if shop["upgrade"] is None else None

    def has_exactly(self, name: str) -> None:
        """Check that all instances of the app are running this release."""
        shop = wait_for(self.is_over, f"the end of the upgrade, with {name}", timeout_s=3 * TIMEOUT_S)
        assert shop["release"] == name, shop["rolled_back"]
        expected = ["shop/api.1", "shop/api.2", "shop/feed"]
        wait_for(
            lambda: sorted(self._living()) == [(instance_id, name) for instance_id in expected], f"{expected} of {name}"
        )
        migrations = (self.home / "migrations").read_text().split()
        assert name in migrations and len(migrations) == len(set(migrations))

    def _living(self) -> Iterator[tuple[str, str]]:
        """Return the instance and release of each process, according to the kernel."""
        for process in with_environment("HEADWORKS_HOME", str(self.home)):
            with suppress(psutil.NoSuchProcess):
                if (environment := process.environ()).get("HEADWORKS_APP") == "shop":
                    yield environment["HEADWORKS_RUN"].partition("#")[0], environment["HEADWORKS_VERSION"]

    def after_death_of_boot(self, expected: str, before: str) -> str:
        """Return the expected release. A boot crash may lose a migration's exit code, and migrations never repeat."""
        failed = wait_for(self.is_over, "the end of the upgrade", timeout_s=3 * TIMEOUT_S)["rolled_back"]
        return before if failed.startswith(f"{expected}: shop/migrate failed: exit status unknown") else expected


@pytest.fixture(scope="module")
def shop() -> Iterator[Shop]:
    home = own_folder()
    install_boot(home, [sys.executable, "-m", "headworks.system", str(home)], {"PATH": os.environ["PATH"]})
    module = home / "runtime/boot/modules/hwboot/system_process.py"
    text = module.read_text()
    assert NEXT in text
    module.write_text(text.replace(NEXT, SOON))
    with running(home) as platform:
        shop = Shop(platform)
        shop.has_exactly(shop.deploy("good"))
        yield shop


@pytest.mark.parametrize("way", slow_except(WAYS, "bad"))
def test_an_upgrade_survives_a_system_process_crash_at_each_commit(shop: Shop, way: str) -> None:
    """Each process takes at most one step: of every four, two crash at their first commit and two at their second."""
    shop.prepare(way)
    untouched = shop.platform.instance("shop/api.1")
    expected = shop.begin_with_deaths(way, DEATHS)
    wait_for(shop.is_over, "the end of the upgrade", timeout_s=10 * TIMEOUT_S)
    deaths = len(DEATHS) * ROUNDS_MAX - shop.deaths_left()
    shop.end_deaths()
    print(f"{way}: {deaths} deaths of the system process")
    assert deaths >= DEATHS_MIN
    shop.has_exactly(expected)
    if way == "bad":  # the next system process stops no healthy run
        assert shop.platform.instance("shop/api.1")["run"] == untouched["run"]


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_an_upgrade_survives_a_boot_and_system_crash_after_each_commit(shop: Shop, way: str) -> None:
    """On a busy machine several commits pass between two kills, so it may take more than one upgrade."""
    deaths = 0
    while deaths < DEATHS_MIN // 2:
        deaths += _upgrade_with_deaths_of_boot(shop, way)


def _upgrade_with_deaths_of_boot(shop: Shop, way: str) -> int:
    shop.prepare(way)
    before, expected = shop.is_over()["release"], shop.begin_with_deaths(way, ["after_commit:1", "after_commit:2"])
    deaths, left = 0, shop.deaths_left()
    while _is_upgrading(shop.home):
        boot = shop.platform.boot_pid()
        os.kill(boot, signal.SIGKILL)
        _wait_for_end(boot, "boot to die")
        start_boot(shop.home)
        deaths += 1
        wait_for(
            lambda left=left: 0 < shop.deaths_left() < left or not _is_upgrading(shop.home),  # type: ignore[misc]
            "the next commit",
        )
        left = shop.deaths_left()
    shop.end_deaths()
    print(f"{way}: {deaths} deaths of both")
    assert deaths
    shop.has_exactly(shop.after_death_of_boot(expected, before))
    return deaths


def _is_upgrading(home: Path) -> bool:
    """Read the store directly, because no system process may live long enough to respond."""
    with closing(sqlite3.connect(f"file:{home / Layout.STORE_FILE}?mode=ro", uri=True)) as base:
        (value,) = base.execute("SELECT value FROM entry WHERE key = ?", (deployment_key("shop"),)).fetchone()
    return json.loads(value)["rollout"] is not None


def _steps(way: str) -> list[tuple[str, str, int]]:
    """Return boot's steps in a scenario: the failpoint, the instance, and its number of earlier runs."""
    replaced = {"feed": 1, "api.2": 1, "api.1": 1} if way != "bad" else {"feed": 2, "api.2": 2}
    steps = [(point, "migrate", 1) for point in (*POINTS_OF_START, "before_ended") if way != "back"]
    for instance, times in replaced.items():
        for begun in range(times):
            steps += [(point, instance, begun) for point in POINTS_OF_STOP]
            steps += [(point, instance, begun + 1) for point in POINTS_OF_START]
    return steps


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_an_upgrade_survives_a_boot_crash_at_each_step_of_each_wave(shop: Shop, way: str) -> None:
    steps = _steps(way)
    chosen = random.Random(f"{FIRST_SEED} {way}").sample(steps, min(BOOT_DEATHS, len(steps)))
    for point, name, begun in chosen:
        shop.prepare(way)
        run, number = _newest_run(shop, name).split("#")
        _die_at(shop, f"{point} {run}#{int(number) + begun}")
        old = shop.platform.boot_pid()
        before, expected = shop.is_over()["release"], shop.begin(way)
        _wait_for_end(old, f"boot to die: {point} of {name}")
        _die_at(shop, "")
        shop.has_exactly(shop.after_death_of_boot(expected, before) if name == "migrate" else expected)
    print(f"{way}: {len(chosen)} of {len(steps)} deaths of boot")


def _newest_run(shop: Shop, name: str) -> str:
    current = shop.platform.get(f"/v1/units/shop/{name}?brief=1")["instances"][0]
    return str((current["run"] or current["last"])["id"])


def _wait_for_end(pid: int, what: str) -> None:
    wait_for(lambda: not Path(f"/proc/{pid}/exe").exists(), what)


def _die_at(shop: Shop, point: str) -> None:
    """A new boot, which dies at this point."""
    next_boot_dies_at(shop.home, point)
    if point:
        os.kill(shop.platform.boot_pid(), signal.SIGKILL)
    start_boot(shop.home)
    shop.platform.system_pid()
