"""A unit's channel is unaffected when the system process is repeatedly killed or replaced.

Five kills by default, and a thousand in the nightly run (`CHANNEL_KILLS`).
"""

import json
import sys
import threading
from pathlib import Path

import pytest

from headworks.model.specs import Ready
from support.channel import speaker
from support.platform import Platform, running, service
from support.sizes import size
from support.waiting import wait_for

KILLS = size("CHANNEL_KILLS", 5)
PROGRAM = '''
"""Says everything there is to say, from three sides at once."""
import asyncio, threading, time
from headworks import unit
from headworks.unit import aio

def listen():
    for push in unit.pushes():
        unit.shared("heard").append(push.kind)

async def write():
    table, number = aio.shared("steps"), 0
    while not (await aio.read("stop")):
        await table.append(str(number))
        number += 1
    aio.value("steps", number)
    await aio.flush(600)

threading.Thread(target=listen, daemon=True).start()
writer = threading.Thread(target=asyncio.run, args=(write(),))
writer.start()
unit.ready()
count = 0
while writer.is_alive():
    count += 1
    unit.value("count", count)
    unit.status(f"at {count}")
    if count % 200 == 0:
        unit.report({"count": count})
    time.sleep(0.002)
unit.value("count", -count)
unit.status("over")
unit.report("over")
assert unit.flush(600) and not unit.lost(), (unit.lost(), unit.this_run.talker.trouble)
time.sleep(1000)
'''


@pytest.mark.timeout(300 + 20 * KILLS)
def test_a_unit_survives_kills_of_the_system_process(tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    with running() as platform:
        platform.apply(service("talker", [sys.executable, str(program)], ready=Ready(kind="notify", within_s=300)))
        pid = platform.until_found("main/talker", "ready")["pid"]
        reports = platform.home / "runtime/units/main/talker/0/reports.json"
        wait_for(reports.exists)
        over = threading.Event()
        reading = _Reader(reports, over)
        reading.start()
        try:
            for number in range(KILLS):
                _push(platform, f"push {number}")
                if number % 3 == 1:  # else it is killed before the unit has found it
                    steps = _steps(platform)
                    wait_for(lambda steps=steps: _steps(platform) > steps, "the unit to continue")
                elif number % 3 == 2:
                    count = _value(platform, "count")
                    wait_for(lambda count=count: _value(platform, "count") > count, "the unit's newest values")
                if number % 5 < 3:
                    platform.kill_system()
                else:
                    platform.replace_system()
            wait_for(lambda: platform.call("PUT", "/v1/values", {"stop": True})[0] == 200)
            wait_for(lambda: _value(platform, "count") < 0, "the program's last words", timeout_s=120)
        finally:
            over.set()
            reading.join()
        errors = [line["text"] for line in platform.get("/v1/logs?name=talker&stream=stderr")["lines"]]
        assert errors == [], "something reached the program"
        assert not reading.spoiled and reading.looks > KILLS

        unit = speaker(platform, "main/talker")
        steps = _value(platform, "steps")
        records = unit.shared("steps").read(limit=10_000).records
        assert [record.data.decode() for record in records] == [str(number) for number in range(steps)][-1000:]
        wait_for(lambda: len(unit.shared("heard").read().records) >= KILLS, "all pushes")
        wait_for(lambda: json.loads(reports.read_text())["reports"][-1]["report"] == "over", "its last report")
        assert [record.data.decode() for record in unit.shared("heard").read().records] == [
            f"push {number}" for number in range(KILLS)
        ]
        unit.close()
        reported = [entry["report"] for entry in json.loads(reports.read_text())["reports"] if entry["kind"] == "own"]
        counts = [json.loads(report)["count"] for report in reported[:-1]]
        assert reported[-1] == "over" and counts == list(range(counts[0], counts[-1] + 200, 200)), (
            "a gap, a double or disorder"
        )

        instance = platform.instance("talker")
        assert (instance["pid"], instance["restarts"]) == (pid, 0)


class _Reader(threading.Thread):
    """Reads the reports continuously."""

    def __init__(self, path: Path, over: threading.Event) -> None:
        super().__init__()
        self._path, self._over = path, over
        self.looks = 0
        self.spoiled = ""

    def run(self) -> None:
        while not self._over.wait(0.001):
            text = self._path.read_text()
            try:
                assert json.loads(text)["reports"]
            except ValueError, AssertionError:
                self.spoiled = text or "empty"
            self.looks += 1


def _push(platform: Platform, kind: str) -> None:
    """Send a push, retrying while the platform starts."""
    wait_for(lambda: platform.call("POST", "/v1/pushes", {"targets": ["talker"], "kind": kind})[0] == 200, kind)


def _steps(platform: Platform) -> int:
    """The newest record that the program has written."""
    return int(platform.get("/v1/shared/main/steps?limit=0")["last_id"])


def _value(platform: Platform, name: str) -> int:
    current = platform.get(f"/v1/values?name={name}")["values"]
    return int(current[0]["value"]) if current else 0
