"""A release that is deployed outside service hours is tested, and rolled back, when its service first starts."""

import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from support.cli import Done, Site, site
from support.machines import power_off
from support.waiting import wait_for

APP = """
version: 2
app: shop
release: "{release}"
services:
  ems:
    command: [sleep, "1000"]
    ready: spawned
    calendar: {{start: ["{opens:%H:%M}"], stop: ["{closes:%H:%M}"], zone: UTC}}
    upgrade: {{healthy_for: 100ms, smoke: [{{exec: [sh, smoke.sh], failures: 1}}]}}
"""
OPENS = datetime.now(UTC) + timedelta(hours=6)


def deploy(here: Site, release: str, smoke: str) -> Done:
    directory = here.root / "shop"
    directory.mkdir(exist_ok=True)
    (directory / "app.yaml").write_text(APP.format(release=release, opens=OPENS, closes=OPENS + timedelta(hours=1)))
    (directory / "smoke.sh").write_text(smoke)
    return here.hw("deploy", str(directory), "--json").good()


def test_a_release_that_fails_at_its_first_start_is_rolled_back() -> None:
    with site() as here:
        here.up()
        deploy(here, "1", "exit 0")
        done = deploy(here, "2", "echo no prices; exit 1")
        assert done.json["untested"] == ["ems"] and "shop 2 is not tested yet" in done.err
        for command in (("upgrade", "shop", "--wait"), ("releases", "shop")):
            assert "shop 2 is not tested yet" in here.hw(*command).good().out
        status = here.hw("status", "--strict").good().out
        assert "1 service not tested yet" in status and "the smoke tests of ems run at its next start" in status

        here.hw("start", "shop/ems")

        def is_restored() -> bool:
            app = next(app for app in here.hw("app", "ls", "--json").json["apps"] if app["name"] == "shop")
            return (app["release"], app["upgrade"], app["untested"]) == ("1", None, [])

        wait_for(is_restored)
        wait_for(lambda: "shop 2 failed and was rolled back to 1" in here.hw("alert", "ls", "--json").out)
        status = " ".join(here.hw("status").out.split())
        assert "shop 2 failed and was rolled back to 1: shop/ems failed a smoke test" in status
        assert "not tested" not in status


@pytest.mark.slow
def test_a_power_cut_repeats_the_step() -> None:
    app = """
version: 2
app: shop
release: "{release}"
services:
  ems:
    command: [sh, -c, "test {release} = 1 -o -e {root}/may-start && echo open; exec sleep 1000"]
    ready: {{log: open, within: 10s}}
    upgrade: {{healthy_for: 100ms, smoke: [{{log: open}}]}}
"""
    with site() as here, ThreadPoolExecutor() as pool:
        here.up()
        (directory := here.root / "shop").mkdir()
        (directory / "app.yaml").write_text(app.format(release=1, root=here.root))
        here.hw("deploy", str(directory)).good()
        (directory / "app.yaml").write_text(app.format(release=2, root=here.root))
        pool.submit(here.hw, "deploy", str(directory), "--timeout", "8s")
        wait_for(lambda: "shop/ems#2 started" in here.hw("events", "--json").out)
        power_off(here)
        back_at = time.monotonic() + 10
        wait_for(lambda: time.monotonic() > back_at)  # the outage outlasts `ready.within`
        (here.root / "may-start").touch()
        here.up()
        here.hw("upgrade", "shop", "2", "--wait").good()


@pytest.mark.slow
def test_an_untested_release_is_tested_after_a_restore() -> None:
    with site() as here, site() as restored:
        here.up()
        deploy(here, "1", "exit 0")
        deploy(here, "2", "exit 1")
        here.hw("backup", backup := str(here.root / "backup.tar")).good()
        here.hw("down").good()
        restored.hw("restore", backup).good()
        restored.hw("up", "-d", "--wait").good()
        assert "1 service not tested yet" in restored.hw("status").out
        restored.hw("start", "shop/ems")
        wait_for(lambda: "shop 2 failed and was rolled back to 1" in restored.hw("alert", "ls", "--json").out)
