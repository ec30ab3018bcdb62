"""A release that reads no device stops at the canary, or is deployed with a warning in version 1."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

from headworks.signals.baseline import WAIT_S
from support.cli import Site, site
from support.machines import machines
from support.modbus import modbus_server
from support.ports import free_port
from support.waiting import wait_for

APP = """
version: {version}
app: field
release: "{release}"
stages:
  pumps:
    from: modbus://*?every=1s
    hosts: [pump-1=127.0.0.1:{port}/1, pump-2=127.0.0.1:{port}/2, spare=127.0.0.1:{dead_port}/3]
    fields: {{level: input 10 int16}}
    to: buffer
    node: {{every: {{role: edge}}}}
    upgrade: {{healthy_for: 0s}}
"""
SHORTER_THAN_THE_CHECK = ("--timeout", f"{WAIT_S - 5:g}")


def wait_for_pumps(station: Site) -> None:
    def states() -> list[str]:
        return [device["state"] for device in station.hw("values", "devices", "--json").good().json["devices"]]

    wait_for(lambda: sorted(states()) == ["disconnected", "good", "good"], "readings of both pumps")


def test_a_release_with_a_wrong_port_stops_at_the_canary() -> None:
    port, dead_port = free_port(), free_port()
    with modbus_server(port), machines("hub", "north", "south", edges=("north", "south")) as (hub, north, south):

        def deploy(release: str, port: int, version: int = 2, options: tuple[str, ...] = ()):
            (hub.root / "field").mkdir(exist_ok=True)
            text = APP.format(version=version, release=release, port=port, dead_port=dead_port)
            (hub.root / "field/app.yaml").write_text(text)
            return hub.hw("deploy", str(hub.root / "field"), *options, timeout_s=600)

        hub.hw("node", "label", "south", "canary=true").good()
        deploy("first", port).good()
        for station in (north, south):
            wait_for_pumps(station)
        untouched, replaced = (station.units()["pumps"]["pid"] for station in (north, south))

        with ThreadPoolExecutor() as pool:
            deployment = pool.submit(deploy, "wrong", dead_port)
            wait_for((south.home / "runtime/deployments/field/sources.json").exists)
            wait_for(lambda: south.units()["pumps"]["pid"] not in (None, replaced), "the new release")
            os.kill(south.pid("system"), signal.SIGKILL)
            failed = deployment.result()
        assert failed.code == 6, failed.out + failed.err
        assert "south: field/pumps no longer delivers good readings of pump-1 and 1 more" in failed.err
        assert north.units()["pumps"]["pid"] == untouched
        wait_for_pumps(south)

        assert "warning: " not in deploy("second", port, version=1).good().err
        wait_for_pumps(south)
        wait_for_pumps(north)
        warned = deploy("tolerated", dead_port, version=1, options=SHORTER_THAN_THE_CHECK).good()
        assert "warning: south: field/pumps no longer delivers good readings" in warned.out + warned.err
        assert "warning: north: field/pumps " in warned.out + warned.err


def test_a_wait_that_can_only_warn_ends_at_the_timeout_with_its_warning() -> None:
    port, dead_port = free_port(), free_port()
    with modbus_server(port), site() as here:

        def deploy(release: str, port: int, version: int = 1):
            (here.root / "field").mkdir(exist_ok=True)
            text = APP.format(version=version, release=release, port=port, dead_port=dead_port)
            (here.root / "field/app.yaml").write_text(text.replace("node: {every: {role: edge}}", ""))
            return here.hw("deploy", str(here.root / "field"), *(() if release == "first" else SHORTER_THAN_THE_CHECK))

        here.up("")
        deploy("first", port).good()
        wait_for_pumps(here)
        warned = deploy("tolerated", dead_port).good()
        assert "warning: field/pumps no longer delivers good readings" in warned.out + warned.err
        (app,) = [app for app in here.hw("app", "ls", "--json").good().json["apps"] if app["name"] == "field"]
        assert (app["release"], app["upgrade"]) == ("tolerated", None)

        here.hw("rollback", "field").good()
        wait_for_pumps(here)
        assert deploy("strict", dead_port, version=2).code == 124
