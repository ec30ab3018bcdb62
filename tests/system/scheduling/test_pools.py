"""Task pools end to end, across a killed system process, a configuration change and a deployment."""

import os
import signal

from headworks.client import Client
from support.cli import site
from support.waiting import wait_for

PLATFORM = """
pools: {database: SLOTS}
classes:
  query: {command: [sleep, "86400"], pool: database}
tasks:
  a: {class: query}
  b: {class: query, trigger: {cron: 0 0 29 2 *}}
  c: {class: query}
"""
APP = "app: shop\ntasks:\n  export: {command: [sleep, '86400'], pool: NAME}\n"


def test_tasks_get_pool_slots_in_fifo_order() -> None:
    with site() as here:
        here.up(PLATFORM.replace("SLOTS", "1"))
        for name in "acb":
            here.hw("run", "-d", name).good()
        here.until("a", "ready")
        old = here.pid("system")
        os.kill(old, signal.SIGKILL)
        wait_for(lambda: here.hw("status", "--json").json.get("system_pid") not in (old, None), "a new system process")

        why = here.hw("why", "b").good().out
        assert "no slot of the pool database is free" in why and "the pool has 1 slot, used by a#1" in why
        assert "queued for a slot behind main/c" in why and "hw why a" in why
        assert "a#1 holds a slot in pool database (2 waiting)" in here.hw("why", "a").out
        assert "pool database: 1 of 1 slot in use, 2 waiting" in here.hw("status").good().out
        assert "needs a slot in pool database" in here.hw("next", "b").out
        assert 'headworks_pool_waiting{pool="database"} 2' in here.hw("metrics").out

        here.write(PLATFORM.replace("SLOTS", "2"))
        assert "slots: 1 → 2" in here.hw("apply").good().out
        applied = here.hw("events", "--kind", "ConfigApplied", "--json").json["events"][-1]["text"]
        assert applied.startswith("pools changed; ") and " units unchanged, by " in applied
        here.until("c", "ready")

        (here.root / "shop").mkdir()
        (here.root / "shop/app.yaml").write_text(APP.replace("NAME", "databse"))
        assert "did you mean `database`?" in here.hw("deploy", str(here.root / "shop")).err
        (here.root / "shop/app.yaml").write_text(APP.replace("NAME", "database"))
        here.hw("deploy", str(here.root / "shop")).good()
        here.hw("run", "-d", "shop/export").good()
        here.hw("stop", "a").good()
        (pool,) = Client(here.home).platform()["pools"]
        assert (pool["runs"], pool["next"]) == (["main/c#1", "main/b#1"], ["shop/export"])

        here.write("")
        here.hw("apply").good()
        assert "platform.yaml does not declare it" in here.hw("status").out
        here.hw("validate", str(here.root / "shop")).good()
