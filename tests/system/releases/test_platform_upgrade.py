"""`hw upgrade` without an app upgrades Headworks itself while the units keep running.

It starts as version 423e72b, with the boot process of that version, which stays to the end.
"""

import http.client
import itertools
import json
import subprocess
import threading
import time
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from headworks import __version__
from headworks.host.boot_process import hello
from headworks.model.home_format import FORMAT
from support import platform_versions as versions
from support.cli import Done, Site, site
from support.disks import mounted
from support.ports import free_port
from support.processes import end_tree
from support.waiting import wait_for

PAUSE_S_MAX = 2.0  # of a program that writes every 50 ms, on a busy machine
UNITS = """
services:
  count: {command: [python3, count.py], ready: spawned}
  web:
    command: [python3, web.py]
    instances: 2
    listen: {web: "tcp://127.0.0.1:PORT"}
"""
COUNT = """
import time
with open("count", "a", buffering=1) as file:
    while True:
        time.sleep(0.05)
        file.write(f"{time.time()}\\n")
"""
WEB = """
import http.server, socket
class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self): self.send_response(200); self.end_headers(); self.wfile.write(b"hello")
    def log_message(self, *_): pass
server = http.server.HTTPServer(("", 0), Answer, bind_and_activate=False)
server.socket = socket.socket(fileno=3)
server.serve_forever()
"""
STREAM_APP = """
app: stream
topics: {numbers: {}, copies: {}}
classes: {part: {command: [python, stream.py, "${unit}", "${data_dir}"], ready: spawned, upgrade: {healthy_for: 0s}}}
services: {write: {class: part}, read: {class: part}}
stages: {copy: {from: numbers, to: copies, upgrade: {healthy_for: 0s}}}
"""
STREAM = """
import itertools, sys, time
from headworks.unit import topics

part, data = sys.argv[1:]
if part == "write":
    for number in itertools.count():
        topics.write("numbers", number)
        time.sleep(0.02)
with open(f"{data}/copied", "a", buffering=1) as file:
    for one in topics.read("copies"):
        file.write(f"{one.json()}\\n")
"""


class Users:
    """Sends requests to the web service continuously."""

    def __init__(self, port: int) -> None:
        self.answers, self.failures = 0, list[str]()
        self._port, self._ends = port, threading.Event()
        self._thread = threading.Thread(target=self._ask)
        self._thread.start()

    def _ask(self) -> None:
        while not self._ends.wait(0.03):
            connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=30)
            try:
                connection.request("GET", "/")
                assert connection.getresponse().read() == b"hello"
                self.answers += 1
            except (OSError, http.client.HTTPException, AssertionError) as error:
                self.failures.append(repr(error))
            finally:
                connection.close()

    def leave(self) -> None:
        self._ends.set()
        self._thread.join()


class Upgraded:
    """A platform that began as an earlier version."""

    def __init__(self, here: Site, wheels: Path) -> None:
        self.here, self.wheels = here, wheels
        self.is_real = versions.earlier(wheels / "earlier")
        versions.present(wheels / "present")
        first = versions.build(wheels / "earlier", "0.6.0", wheels)
        self.new = versions.build(wheels / "present", "0.6.9", wheels)
        self.old = versions.install(first, wheels / "old")
        # Without a network, and without compiling what is started a few times only.
        self.pip = {
            "PIP_INDEX_URL": f"http://127.0.0.1:{free_port()}",
            "PIP_RETRIES": "0",
            "PIP_NO_COMPILE": "0",
        }  # 0 means: do not compile

    def old_hw(self, *words: str) -> Done:
        """The command of the earlier version."""
        argv = [str(self.old), "-c", "from headworks.cli.main import run; run()", *words]
        done = subprocess.run(
            argv, env=self.here.environment(), cwd=self.here.folder, capture_output=True, text=True, check=False
        )
        return Done(done.returncode, done.stdout, done.stderr)

    def upgrade(self, *words: str | Path) -> Done:
        return self.here.hw("self-update", *map(str, words), env=self.pip)

    def use_new(self) -> None:
        """Ensure that the new version is active, even if a test runs alone."""
        if self.here.hw("versions", "--json").good().json["headworks"] != "0.6.9":
            self.upgrade(self.new, "--healthy-for", "0").good()

    def pids(self) -> dict[str, int]:
        return {name: unit["pid"] for name, unit in self.here.units().items()}

    def boot(self) -> dict[str, Any]:
        reply = hello(self.here.home)
        assert reply is not None
        return reply

    def store_format(self) -> int:
        import sqlite3

        base = sqlite3.connect(self.here.home / "runtime/data/store.sqlite")
        try:
            return int(base.execute("SELECT format FROM meta").fetchone()[0])
        finally:
            base.close()


@pytest.fixture(scope="module")
def platform(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Upgraded]:
    with site() as here:
        upgraded = Upgraded(here, tmp_path_factory.mktemp("wheels"))
        port = free_port()
        (here.folder / "web.py").write_text(WEB)
        (here.folder / "count.py").write_text(COUNT)
        here.write(UNITS.replace("PORT", str(port)))
        upgraded.old_hw("up", str(here.folder), "--wait").good()
        boot, pids, users = upgraded.boot()["pid"], upgraded.pids(), Users(port)
        try:
            yield upgraded
            assert upgraded.boot()["pid"] == boot and upgraded.pids() == pids
        finally:
            users.leave()
        assert users.failures == [] and users.answers > 20
        times = [float(line) for line in (here.folder / "count").read_text().split()]
        assert max(late - early for early, late in itertools.pairwise(times)) < PAUSE_S_MAX


@pytest.mark.slow
def test_a_version_that_does_not_start_is_never_used(platform: Upgraded) -> None:
    system = platform.boot()["system"]["pid"]
    raises = versions.broken(platform.new, "0.8.0", 'raise ImportError("no module named tomorrow")')
    done = platform.upgrade(raises)
    assert done.code == 1 and "no module named tomorrow" in done.err and "the platform was not changed" in done.err
    assert platform.boot()["system"]["pid"] == system
    assert list((platform.here.home / "modules/headworks/version").iterdir()) == []


def test_a_version_that_crashes_after_starting_is_rolled_back(platform: Upgraded) -> None:
    """The earlier version can read all that the new one has written meanwhile."""
    end = 'lambda: (print("out of ideas", flush=True), os._exit(3))'
    dies = f"import threading; threading.Timer(2, {end}).start()"
    done = platform.upgrade(versions.broken(platform.new, "0.8.1", f"{versions.NOT_IN_REHEARSAL}{dies}"))
    assert done.code == 6 and "Headworks 0.8.1 failed; rolled back to the previous version" in done.out
    assert "out of ideas" in done.err
    wait_for(lambda: platform.boot()["system"]["state"] == "up", "the earlier version")
    assert platform.old_hw("ps").good().out.count("ready") == 3
    history = platform.here.hw("releases", "headworks", "--json").good().json["releases"]
    assert [(entry["name"], entry["state"], entry["reason"]) for entry in history] == [
        ("0.6.0", "current", ""),
        ("0.8.1", "rolled back", "out of ideas"),
    ]
    assert platform.store_format() == (7 if platform.is_real else FORMAT)


def test_a_good_version_passes_its_trial(platform: Upgraded) -> None:
    began = time.monotonic()
    done = platform.upgrade(platform.new, "--healthy-for", "2").good()
    assert "Headworks: 0.6.0 → 0.6.9" in done.err
    assert "Headworks 0.6.9 is running" in done.out and time.monotonic() - began > 2
    answer = platform.here.hw("versions", "--json").good().json
    assert (answer["headworks"], answer["others"], answer["note"]) == ("0.6.9", ["0.6.0"], "")
    assert platform.store_format() == FORMAT
    events = wait_for(lambda: _events(platform, "UpgradeDone"), "the event")
    assert events[0]["about"] == "headworks" and events[0]["data"]["release"] == "0.6.9"
    assert 'headworks_version{version="0.6.9"} 1' in platform.here.hw("metrics").good().out
    assert "Headworks 0.6.9; home" in platform.here.hw("status").good().out


def test_an_app_keeps_streaming_during_a_self_update(platform: Upgraded) -> None:
    """The new version replaces the broker, too. The programs have the library of the first version, the stage not."""
    platform.use_new()
    here, folder = platform.here, platform.here.root / "stream"
    folder.mkdir()
    (folder / "app.yaml").write_text(STREAM_APP)
    (folder / "stream.py").write_text(STREAM)
    here.hw("deploy", str(folder)).good()
    copied = here.home / "modules/stream/data/copied"
    try:
        wait_for(copied.read_text, "the first records")
        pids, broker = platform.pids(), here.pid("broker")
        platform.upgrade(_with_other_broker(versions.broken(platform.new, "0.7.5", "")), "--healthy-for", "1").good()
        wait_for(lambda: here.pid("broker") != broker, "the broker of the new version")
        count = len(copied.read_text().split())
        wait_for(lambda: len(copied.read_text().split()) > count + 50, "records after the upgrade")
        numbers = [int(line) for line in copied.read_text().split("\n")[:-1]]
        assert numbers == list(range(len(numbers))) and platform.pids() == pids
        assert here.hw("versions", "--json").json["headworks"] == "0.7.5"
    finally:
        here.hw("app", "rm", "stream").good()
    here.hw("rollback", "headworks").good()


def _with_other_broker(wheel: Path) -> Path:
    with zipfile.ZipFile(wheel, "a") as archive:
        archive.writestr("headworks/streams/newer.py", "")
    return wheel


def _events(platform: Upgraded, kind: str) -> list[dict[str, Any]]:
    lines = platform.here.hw("events", "-o", "jsonl").good().out.splitlines()
    return [event for event in map(json.loads, lines) if event["kind"] == kind]


@pytest.mark.slow
def test_a_plan_changes_nothing(platform: Upgraded) -> None:
    platform.use_new()
    before = platform.here.hw("releases", "headworks").good().out
    plan = platform.upgrade(versions.broken(platform.new, "0.7.1", ""), "--plan").good()
    assert "Headworks: 0.6.9 → 0.7.1" in plan.out
    assert platform.here.hw("releases", "headworks").good().out == before


@pytest.mark.slow
def test_a_trial_can_be_ended_manually(platform: Upgraded) -> None:
    platform.use_new()
    platform.upgrade(versions.broken(platform.new, "0.7.2", ""), "-d").good()
    refused = platform.upgrade(platform.new)
    assert refused.code == 7 and "version 0.7.2 is still in its trial period" in refused.err
    assert "is in its trial period" in wait_for(
        lambda: platform.here.hw("versions", "--json").json["note"], "the new version"
    )
    assert "Headworks 0.6.9 is running" in platform.here.hw("rollback", "headworks").good().out
    newest = platform.here.hw("releases", "headworks", "--json").good().json["releases"][-1]
    assert newest["state"] == "rolled back" and newest["reason"].startswith("rolled back by ")


@pytest.mark.slow
def test_another_installation_does_not_change_the_version(platform: Upgraded) -> None:
    platform.use_new()
    here, system = platform.here, platform.boot()["system"]["pid"]
    stderr = here.hw("up", str(here.folder), "-d").good().err
    assert (
        f"the platform is pinned to Headworks 0.6.9 by `hw self-update`; this `hw` is version {__version__}" in stderr
    )
    platform.old_hw("up", str(here.folder), "-d").good()  # it writes its own Python into the settings of boot
    assert "modules/headworks/launcher.py" in (here.home / "runtime/boot/settings.json").read_text()
    end_tree(system)

    def is_new() -> bool:
        now = platform.boot()["system"]
        return now["state"] == "up" and now["pid"] != system  # boot may not have noticed the end yet

    wait_for(is_new, "the next system process")
    assert here.hw("status", "--json").good().json["version"] == "0.6.9"


def test_a_newer_version_can_be_rolled_back_manually(platform: Upgraded) -> None:
    platform.use_new()
    (platform.here.home / "runtime/system/die_at").write_text("before_proof\nafter_proof")  # kill -9 at both
    newer = versions.broken(platform.new, "0.8.2", "")
    platform.upgrade(newer, "--healthy-for", "0").good()
    wait_for(lambda: not (platform.here.home / "runtime/system/die_at").exists(), "both deaths")
    wait_for(lambda: _events(platform, "UpgradeDone")[-1]["data"]["release"] == "0.8.2", "the event")
    assert "Headworks 0.6.9 is running" in platform.here.hw("rollback", "headworks").good().out
    answer = platform.here.hw("versions", "--json").good().json
    assert (answer["headworks"], answer["others"][0], answer["note"]) == ("0.6.9", "0.8.2", "")
    if platform.is_real:  # the store has the new format
        done = platform.here.hw("rollback", "headworks", "0.6.0")
        assert done.code == 1 and f"it has format {FORMAT}, but this version supports format 8" in done.err


@pytest.mark.slow
def test_a_full_disk_keeps_the_version(platform: Upgraded) -> None:
    with site() as here, mounted(here.home, "size=30m,mode=700"):
        here.up()
        try:
            system = here.pid("system")
            done = here.hw("self-update", str(platform.new), env=platform.pip)
            assert done.code == 1 and "no space left on device" in done.err.lower(), done.err
            assert here.pid("system") == system and here.until("sleeper", "ready")
            assert not [*(here.home / "modules").glob(".*"), *(here.home / "modules/headworks/version").iterdir()]
        finally:
            here.hw("down").good()


@pytest.mark.slow
def test_without_a_network_a_version_cannot_be_found(platform: Upgraded) -> None:
    done = platform.upgrade("9.9.9")
    assert done.code == 1 and "cannot install 9.9.9" in done.err and "nothing was changed" in done.err
    assert not list((platform.here.home / "modules").glob(".new.*"))
