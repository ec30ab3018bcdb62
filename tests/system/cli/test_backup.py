"""A backup of a busy platform restores topics, groups, store, values and history to the same instant."""

import shutil
import sys
import time
from typing import Any

from headworks.client import Client
from support.cli import Site, site
from support.disks import mounted
from support.waiting import wait_for

WRITER = """
import itertools
from headworks.unit import topics
for first in itertools.count(0, 20):
    topics.write_all("load", [(None, str(n)) for n in range(first, first + 20)])
"""
READER = """
from headworks.unit import topics
for message in topics.read("load", group="reader"):
    pass
"""
UNITS = f"""
topics:
  orders: {{partitions: 2}}
  load: {{}}
services:
  web: {{command: [sh, -c, "echo serving; exec sleep 86400"], ready: spawned}}
tasks:
  writer: {{command: [{sys.executable}, {{folder}}/writer.py]}}
  reader: {{command: [{sys.executable}, {{folder}}/reader.py]}}
  saver: {{command: [hw, backup, {{folder}}/plant.tgz]}}
  alarm: {{command: ["true"], trigger: {{after: {{writer: failed}}}}}}
  safe: {{command: [sleep, "1000"], rerun_safe: true}}
"""


def state(here: Site) -> dict[str, Any]:
    """Return the state that must match in both homes."""
    client = Client(here.home)
    values = client.call("GET", "/v1/values")["values"]
    return {
        "records": here.hw("topic", "tail", "orders", "--from", "earliest", "--json").json["records"],
        "positions": here.hw("topic", "lag", "cook", "--json").json["partitions"],
        "store": here.hw("store", "ls", "--json").json["entries"],
        "value": here.hw("store", "get", "/user/plan").good().out,
        "values": [(reading["name"], reading["value"], reading["at"]) for reading in values],
        "digest": client.config()["digest"],
    }


def lag(here: Site) -> Any:
    """The position of the reader, and the end of what it reads."""
    result = here.hw("topic", "lag", "reader", "--json")
    return result.json["partitions"][0] if result.code == 0 else None


def test_a_backup_under_load_is_a_consistent_snapshot() -> None:
    with site() as here:
        (here.folder / "writer.py").write_text(WRITER)
        (here.folder / "reader.py").write_text(READER)
        here.up(UNITS.replace("{folder}", str(here.folder)))
        here.hw("topic", "produce", "orders", "soup", "bread", "tea", "-k", "a").good()
        here.hw("topic", "tail", "orders", "--group", "cook", "-n", "2").good()
        here.hw("store", "put", "/user/plan", "a\nb").good()
        here.hw("values", "set", "oven.degrees", "180").good()
        for task in ("writer", "reader", "safe"):
            here.hw("run", task, "--detach").good()
        wait_for(lambda: (lag(here) or {"offset": 0})["offset"] > 100, "the reader")
        pids = {name: here.pid(name) for name in ("system", "broker")}
        here.hw("run", "saver").good()
        before, end = state(here), lag(here)["end"]
        assert pids == {name: here.pid(name) for name in pids}, "they were only paused"
        here.hw("down").good()
        shutil.move(here.home, here.root / "old")

        answer = here.hw("restore", str(here.folder / "plant.tgz"), "--json").good().json
        assert answer["restored"] == str(here.home) and {"orders", "load"} < set(answer["topics"])
        assert not (here.home / "runtime/boot/pid").exists(), "nothing was started"
        here.hw("up", "-d").good()
        here.until("web", "ready")
        assert state(here) == before
        load = here.hw("topic", "tail", "load", "--from", "earliest", "--raw").good().out.split()
        assert [int(value.strip('"')) for value in load] == list(range(len(load))) and 100 < len(load) < end
        position = lag(here)
        assert 100 < position["offset"] <= position["end"] == len(load)
        events = here.hw("events", "--json", "-n", "1000").json["events"]
        numbers = [event["seq"] for event in events]
        assert numbers == sorted(set(numbers)) and "ConfigApplied" in {event["kind"] for event in events}
        ends = {event["about"]: event["kind"] for event in events if event["data"].get("known") is False}
        assert (ends["main/saver"], ends["main/writer"]) == ("RunStopped", "RunStopped")
        assert ends["main/safe"] == "RunStopped"
        wait_for(lambda: here.units()["safe"]["run"] == "main/safe#2", "the task that may be repeated")
        assert [here.units()[name]["found"] for name in ("saver", "writer", "alarm")] == ["inactive"] * 3
        checks = here.hw("doctor", "--json").json["checks"]
        texts = [trouble["text"] for check in checks for trouble in check["troubles"]]
        assert not [text for text in texts if "damage" in text or "corrupt" in text or "missing" in text]


def test_a_home_is_restored_on_a_disk_of_its_own() -> None:
    with site() as here, mounted(disk := here.root / "disk", "size=64m"):
        here.up()
        here.hw("store", "put", "/user/plan", "a").good()
        here.hw("backup", file := str(here.root / "all.tar")).good()
        (disk / "lost+found").mkdir()
        here.hw("restore", file, env={"HEADWORKS_HOME": str(disk)}).good()
        assert (disk / "runtime/data/store.sqlite").exists() and not list(disk.glob(".disk*"))
        assert disk.stat().st_mode == here.home.stat().st_mode
        assert "the directory is not empty" in here.hw("restore", file, env={"HEADWORKS_HOME": str(disk)}).err


def test_a_task_backs_up_the_platform_and_prunes_old_files() -> None:
    with site() as here:
        saved = here.root / "saved"
        saved.mkdir()
        here.up(f"tasks:\n  backup: {{command: [hw, backup, {saved}, --keep, '1']}}\n")
        here.hw("run", "backup").good()
        (first,) = saved.iterdir()
        assert first.name.startswith("test-") and first.name.endswith("Z.tar.gz")
        here.hw("keep", "backup", str(first)).good()
        older = first.with_name("test-2020-01-01T000000Z.tar.gz")
        shutil.copy(first, older)
        wait_for(lambda: time.time() > first.stat().st_mtime + 1, "another second")
        here.hw("run", "backup").good()
        left = {path.name for path in saved.iterdir()}
        assert first.name in left and f"{first.name}.keep" in left and older.name not in left and len(left) == 3
        assert here.hw("backup", str(saved / "one.tgz"), "--keep", "1").code == 2
