"""With one corrupt byte in each file of a stopped home, the platform starts, runs its units and reports the loss."""

import shutil
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from headworks.system.journals.process_folders import ProcessTable
from support.cli import COMMAND_S, HW, Site, site, troubles
from support.waiting import wait_for

UNITS = """
services:
  pump: {command: [sleep, "86400"], ready: spawned}
  valve: {command: [sleep, "86400"], ready: spawned}
tasks:
  report: {command: [seq, "20"], trigger: [{manual: true}, {cron: "0 4 * * *"}, {file: {path: "in/*.csv"}}]}
  cook:
    command: [python, -c, "from headworks import unit; [unit.shared('recipes').append(b'Stout') for _ in range(9)]"]
"""
NAMES = {("units", "main"): "the output of ", ("data", "shared"): "the shared data recipes of main"}
ASKED = {"id": "old-1", "do": "ps", "by": "typed", "at": 1.0, "status": "done", "result": "", "ended_at": 2.0}


@pytest.fixture(scope="module")
def stopped() -> Iterator[Path]:
    """The home of a platform that ran and was taken down, with something in each kind of file."""
    with site() as here:
        here.up(UNITS)
        for _ in range(3):
            here.hw("run", "report").good()
        here.hw("run", "cook").good()
        for number in range(5):
            here.hw("store", "put", f"/user/{number}", "x").good()
        here.hw("down").good()
        session = ProcessTable(here.home / "runtime/sessions/old/requests")
        for number in range(3):
            session.put({f"old-{number}": {**ASKED, "parent": None, "ancestors": [], "ttl": 9}}, 1.0)
        session.close()
        yield here.home


@pytest.fixture
def here(stopped: Path) -> Iterator[Site]:
    """A copy of that home, to be damaged."""
    with site() as test_site:
        sockets = [path.name for path in stopped.rglob("*") if path.is_socket() or path.is_fifo()]
        shutil.copytree(stopped, test_site.home, symlinks=True, ignore=shutil.ignore_patterns(*sockets))
        test_site.write(UNITS)
        yield test_site


def test_the_platform_survives_a_corrupt_byte_in_each_journal(here: Site) -> None:
    hit = set()
    for path in (here.home / "runtime").rglob(f"{'[0-9]' * 20}.log"):
        if data := bytearray(path.read_bytes()):
            data[len(data) // 2] ^= 1
            path.write_bytes(data)
            directory = path.parent.relative_to(here.home)
            hit.add(NAMES.get(directory.parts[1:3], str(directory)))
    assert {"runtime/system/data", "runtime/boot/requests", "runtime/store/changes"} <= hit
    assert {"runtime/sessions/old/requests", "the output of ", "the shared data recipes of main"} <= hit
    here.hw("up", "-d").good()
    for name in ("pump", "valve"):
        here.until(name, "ready")
    lines = here.hw("logs", "report", "--raw").good().out.splitlines()
    assert "[20 lines were damaged here]" in lines
    assert [line for line in lines if "damaged" not in line] == [str(number) for number in range(1, 21)] * 2
    here.hw("run", "cook").good()
    here.hw("run", "report").good()
    assert here.hw("store", "get", "/user/4").good().out == "x"
    assert "ps" in here.hw("requests", "-a", "-s").good().out
    wait_for(lambda: {name for name in hit if name not in here.hw("status").out} == set(), "all of it to be told")
    assert {name for name in hit if name not in "".join(troubles(here, "journals"))} == set()


def test_a_corrupt_store_entry_is_recovered_without_loss(here: Site) -> None:
    """The store keeps a second copy of recent values."""
    damage(here, "/app/main/specs/valve", "/app/main/processes/valve", "/app/main/armed/report", "/platform/head")
    here.hw("up", "-d").good()
    for name in ("pump", "valve"):
        here.until(name, "ready")
    assert troubles(here, "store") == []
    assert "no data was lost" in (here.home / "runtime/system/log").read_text()


def test_lost_store_entries_are_reported(here: Site) -> None:
    keys = ("/app/main/specs/valve", "/app/main/processes/pump", "/app/main/armed/report", "/outbox/1/0")
    damage(here, *keys, history=False)
    here.hw("up", "-d").good()
    here.until("pump", "ready")
    assert "valve" not in here.units()
    shown = here.hw("status").out
    for text in ("the configuration of valve", "the state of pump", "the trigger state of report", "a history entry"):
        assert text in shown
    assert len(troubles(here, "store")) == len(keys)
    here.hw("up", str(here.folder), "-d").good()
    here.until("valve", "ready")
    assert here.units()["pump"]["run"] != "main/pump#1"  # run numbers are never reused


def test_a_lost_top_level_configuration_is_reported_and_units_start(here: Site) -> None:
    damage(here, "/platform/head", history=False)
    here.hw("up", "-d").good()
    here.until("pump", "ready")
    assert "the top-level configuration" in here.hw("status").out
    assert here.hw("status", "--json").json["platform"] == "test"


@pytest.mark.slow
@pytest.mark.parametrize("part", ["value", "key", "number"])
def test_corruption_that_leaves_valid_json_is_detected(here: Site, part: str) -> None:
    """The value is valid JSON before and after. Without a second copy only a changed value is lost."""
    forget_history(here)
    for kind in ("specs", "processes"):
        flip(here, f"/app/main/{kind}/valve", part)
    assert ["valve is corrupt" in finding for finding in troubles(here, "store")] == [True, True]
    here.hw("up", "-d").good()
    here.until("pump", "ready")
    if part == "value":
        assert "valve" not in here.units()
        shown = here.hw("status").out
        for text in ("the configuration of valve", "the state of valve"):
            assert text in shown
            assert text in "".join(troubles(here, "store"))
        here.hw("up", str(here.folder), "-d").good()
    here.until("valve", "ready")
    assert len(troubles(here, "store")) == 2 * (part == "value")


def test_a_corrupt_history_entry_is_reported_and_harmless(here: Site) -> None:
    with closing(sqlite3.connect(here.home / "runtime/data/store.sqlite")) as store, store:
        (change,) = store.execute("SELECT events FROM history WHERE instr(events, '/user/3')").fetchone()
        store.execute("UPDATE history SET events = ? WHERE events = ?", (change.replace(b"x", b"y"), change))
    (finding,) = troubles(here, "store")
    assert "(/user/3) is corrupt" in finding
    here.hw("up", "-d").good()
    for name in ("pump", "valve"):
        here.until(name, "ready")
    wait_for(lambda: "(/user/3) was corrupt" in here.hw("status").out, "the damage to be told")
    assert here.hw("store", "get", "/user/3").good().out == "x"
    wait_for(lambda: len(troubles(here, "store")) == 1, "the store to forget its history")


@pytest.mark.slow
def test_an_unreadable_store_is_reported_with_recovery_steps(here: Site) -> None:
    file = here.home / "runtime/data/store.sqlite"
    data = file.read_bytes()
    file.write_bytes(b"\xff" * 100 + data[100:])
    assert here.hw("up", "-d").code == 69
    assert "the system process is waiting" in troubles(here, "system")[0]
    (finding,) = here.hw("doctor", "store", "--json").json["checks"][0]["troubles"]
    assert "entries under /user" in finding["fix"]
    steps = (
        finding["fix"]
        .partition("Without a backup: ")[2]
        .partition(". This")[0]
        .replace("DIRECTORY", f"{here.folder} -d")
    )
    subprocess.run(["sh", "-ec", steps.replace("hw ", f"{HW} ")], env=here.environment(), check=True, timeout=COMMAND_S)
    here.until("valve", "ready")
    assert here.hw("store", "get", "/user/4").good().out == "x"
    assert troubles(here, "store") == []


def damage(here: Site, *keys: str, history: bool = True) -> None:
    """Corrupt the first byte of these entries. Without `history`, the store has no second copy."""
    with closing(sqlite3.connect(here.home / "runtime/data/store.sqlite")) as store, store:
        if "/outbox/1/0" in keys:
            store.execute("INSERT INTO entry VALUES ('/outbox/1/0', x'7b7d', 1, 1, 1, 0, 0)")
        for key in keys:
            (value,) = store.execute("SELECT value FROM entry WHERE key = ?", (key,)).fetchone()
            store.execute("UPDATE entry SET value = ? WHERE key = ?", (b"\0" + value[1:], key))
    if not history:
        forget_history(here)


def forget_history(here: Site) -> None:
    with closing(sqlite3.connect(here.home / "runtime/data/store.sqlite")) as store, store:
        store.execute("DELETE FROM history")
        store.execute("UPDATE meta SET compact_rev = rev")


def flip(here: Site, key: str, part: str) -> None:
    """Change one bit of an entry: in its key or its value, which follow each other in the file, or in a number."""
    file = here.home / "runtime/data/store.sqlite"
    with closing(sqlite3.connect(file)) as store, store:
        (value,) = store.execute("SELECT value FROM entry WHERE key = ?", (key,)).fetchone()
        if part == "number":
            store.execute("UPDATE entry SET create_rev = (create_rev | 1) - (create_rev & 1) WHERE key = ?", (key,))
            return
    near = (key.encode() + value)[:50]
    at = {"key": len(key) - 1, "value": near.rfind(b"valve")}[part]
    data = bytearray(file.read_bytes())
    assert near in data
    start = -1
    while (start := data.find(near, start + 1)) >= 0:  # the first ones may be in pages that are free
        data[start + at] ^= 1
    file.write_bytes(data)
