"""A release that reads no device stops at the canary."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

from support.cli import Site
from support.machines import machines
from support.modbus import modbus_server
from support.ports import free_port
from support.waiting import wait_for

APP = """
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


def wait_for_pumps(station: Site) -> None:
    def states() -> list[str]:
        return [device["state"] for device in station.hw("values", "devices", "--json").good().json["devices"]]

    wait_for(lambda: sorted(states()) == ["disconnected", "good", "good"], "readings of both pumps")


def test_a_release_with_a_wrong_port_stops_at_the_canary() -> None:
    port, dead_port = free_port(), free_port()
    with modbus_server(port), machines("hub", "north", "south", edges=("north", "south")) as (hub, north, south):

        def deploy(release: str, port: int):
            (hub.root / "field").mkdir(exist_ok=True)
            text = APP.format(release=release, port=port, dead_port=dead_port)
            (hub.root / "field/app.yaml").write_text(text)
            return hub.hw("deploy", str(hub.root / "field"), timeout_s=600)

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
