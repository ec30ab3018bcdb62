"""SIGKILL of the system process between any two lines neither duplicates a start nor loses a request."""

import fcntl
import json
import os
import random
import signal
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from headworks.model.specs import Ready, Restart, UnitSpec
from support.platform import Platform, running, service
from support.processes import alive, with_environment
from support.sizes import slow_except
from support.streams import read_all
from support.waiting import wait_for

SPAWNED = Ready(kind="spawned")


def _diary(path: Path, name: str, **more: object) -> UnitSpec:
    """A service whose runs log their names at startup."""
    script = f'echo "$HEADWORKS_RUN" >> {path}; exec sleep 1000'
    return service(name, ["/bin/sh", "-c", script], ready=SPAWNED, restart=Restart(burst=1000), **more)


def _all_once(platform: Platform, diary: Path) -> None:
    """Every instance has exactly one process, and no run ever began twice."""

    def one_each() -> bool:
        pids = {unit["pid"] for unit in platform.get("/v1/units")["units"] if unit["ready"]}
        living = {process.pid for process in with_environment("HEADWORKS_HOME", str(platform.home))}
        return pids == living - {platform.system_pid()}

    wait_for(one_each, "one process for each instance")
    runs = Counter(diary.read_text().split())
    assert max(runs.values()) == 1, runs.most_common(3)


@pytest.mark.parametrize(
    "point", slow_except(["before_commit", "after_commit", "after_spawn", "after_stop"], "after_spawn")
)
def test_the_system_process_recovers_from_a_crash_at_each_start_and_stop_step(point: str) -> None:
    with running() as platform:
        diary = platform.home / "diary"
        platform.apply(_diary(diary, "old"))
        platform.until_found("old", "ready")
        (platform.home / "runtime/system/die_at").write_text(point)
        platform.kill_system()  # the next one has the failpoint
        victim = platform.system_pid()
        try:
            platform.apply(_diary(diary, "old", env={"NEW": "1"}), _diary(diary, "new", instances=2))
        except OSError, AssertionError:
            pass  # it died before acknowledging the request
        wait_for(lambda: not alive(victim), "the death")
        platform.system_pid()
        wait_for(
            lambda: platform.apply(_diary(diary, "old", env={"NEW": "1"}), _diary(diary, "new", instances=2)) is None,
            "an answer",
        )
        for name in ("old", "new.1", "new.2"):
            platform.until_found(name, "ready")
        wait_for(lambda: platform.instance("old")["run"] == "main/old#2", "the replaced run")
        wait_for(lambda: len(diary.read_text().split()) == 4, "the last diary entry")
        platform.until_found("old", "ready")
        _all_once(platform, diary)


def test_units_keep_running_through_repeated_system_process_crashes() -> None:
    chance = random.Random(7)
    with running() as platform:
        diary = platform.home / "diary"
        platform.apply(*[_diary(diary, f"u{number}") for number in range(10)])
        for _ in range(5):
            pid = platform.system_pid()
            units = [
                process for process in with_environment("HEADWORKS_HOME", str(platform.home)) if process.pid != pid
            ]
            for victim in chance.sample(units, min(3, len(units))):
                with suppress(psutil.NoSuchProcess):
                    victim.kill()
            time.sleep(chance.random() * 0.03)  # any moment will do
            os.kill(pid, signal.SIGKILL)
            wait_for(lambda pid=pid: platform.system_pid() != pid, "another system process")  # type: ignore[misc]
        wait_for(lambda: platform.get("/v1/platform")["counts"] == {"ready": 10}, "all to be ready")
        _all_once(platform, diary)
        seqs = [event["seq"] for event in platform.get("/v1/events?after=0&limit=10000")["events"]]
        assert seqs == list(range(1, len(seqs) + 1))
        started = [
            event["data"]["run"] for event in platform.get("/v1/events?after=0&limit=10000&kind=RunStarted")["events"]
        ]
        assert len(started) == len(set(started)), "a turn was published twice"

        def heard() -> bool:
            events = [json.loads(record.value or b"") for record in read_all(platform.home / "runtime/boot/data")]
            seqs = [event["seq"] for event in events]
            assert seqs == sorted(set(seqs)), "boot's journal has an event twice"
            return {event["run"] for event in events if event["event"] == "started"} >= set(diary.read_text().split())

        wait_for(heard, "every start to be in boot's journal, also those from while system was away")


def test_boot_is_restarted_after_dying_under_the_system_process() -> None:
    with running() as platform, open(platform.home / "runtime/boot/starting", "a") as turn:
        diary = platform.home / "diary"
        platform.apply(_diary(diary, "a"), _diary(diary, "b"))
        before = {name: platform.until_found(name, "ready")["pid"] for name in ("a", "b")}
        system = platform.system_pid()
        fcntl.flock(turn, fcntl.LOCK_EX)  # while this is held no boot is started
        os.kill(platform.boot_pid(), signal.SIGKILL)
        wait_for(lambda: not platform.get("/v1/platform")["boot"]["ok"], "system to notice")
        assert platform.instance("a")["found"] == "unknown"
        status, error = platform.call("POST", "/v1/requests", {"verb": "stop", "targets": ["a"]})
        assert (status, error["kind"]) == (503, "Unavailable")
        fcntl.flock(turn, fcntl.LOCK_UN)
        wait_for(lambda: platform.get("/v1/platform")["boot"]["ok"], "system to have started boot and found it")
        assert {name: platform.instance(name)["pid"] for name in ("a", "b")} == before
        assert platform.system_pid() == system
        os.kill(before["a"], signal.SIGKILL)  # its end is unknown to the new boot, and still noticed
        assert platform.until_other_run("a", than="main/a#1")["exit"]["known"] is False
        assert len(platform.get("/v1/events?kind=BootLost")["events"]) == 1
        _all_once(platform, diary)


def test_sigterm_stops_the_system_process_cleanly() -> None:
    with running() as platform:
        platform.apply(service("web", ["sleep", "1000"], ready=SPAWNED))
        pid = platform.until_found("web", "ready")["pid"]
        old = platform.system_pid()
        os.kill(old, signal.SIGTERM)
        wait_for(lambda: platform.system_pid() != old, "another system process")
        assert platform.instance("web")["pid"] == pid
        log = (platform.home / "runtime/system/log").read_text()
        assert "Traceback" not in log, log
