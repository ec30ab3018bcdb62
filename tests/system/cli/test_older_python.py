"""A unit under Python 3.9, as RHEL 9 has it."""

from support import conda
from support.cli import site
from support.waiting import wait_for

PROGRAM = """
import asyncio, sys
from headworks import unit
from headworks.unit import aio

unit.value("level", 1.5)
unit.status("filling")
unit.report("begun")
assert unit.flush() and unit.read("level")["level"].value == 1.5
unit.shared("recipes").append({"litres": 900})
assert len(unit.shared("recipes").read().records) == 1
assert not unit.shared("recipes").read(after=1, wait_s=1.5).records
assert asyncio.run(aio.next_push(0.01)) is None
unit.ready()
print("received", asyncio.run(aio.next_push()).kind, sys.version_info[:2], flush=True)
unit.next_push(600)
"""


def test_the_basic_api_runs_and_other_modules_announce_the_switch():
    python = conda.installed("python=3.9") / "python"
    with site() as here:
        (here.folder / "basic.py").write_text(PROGRAM)
        here.up(f"""
services:
  basic: {{command: ["{python}", -B, basic.py], ready: {{notify: 60s}}}}
tasks:
  borrower: {{command: ["{python}", -B, -c, "from headworks import unit; import yaml"]}}
  topics: {{command: ["{python}", -B, -c, "from headworks.unit import topics"], trigger: on-start}}
""")
        here.hw("run", "borrower").good()
        here.hw("send", "basic", "drain").good()
        wait_for(lambda: "received drain (3, 9)" in here.hw("logs", "basic").out)
        assert "cannot import headworks.unit.topics; restarting the program" in here.hw("logs", "topics").out
