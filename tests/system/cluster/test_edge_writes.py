"""A server writes to a device of an edge node, and refuses while that node cannot respond."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor

from headworks.client import Client
from headworks.native.clocks import boot_id, time_since_boot_s
from headworks.nodes import calls
from headworks.nodes.identity import Peer, load
from support.edge_nodes import deploy, request
from support.libmodbus_server import libmodbus_server
from support.machines import machines
from support.tunnels import wait_for_tunnel, with_openssh
from support.writes import SETPOINT, audited, stage_on, wait_until_writable

PLACEMENT = "    node: north\n    upgrade: {healthy_for: 0s}\n"


def forward(hub, id, value, deadline):
    """Send an order as the server would, through the tunnel."""
    body = {"id": id, "request": {"device": "pasteur", "field": "setpoint", "value": value}, "deadline": deadline}
    peer = Peer("north", Client(hub.home).node_addresses()["north"])
    return json.loads(
        calls.call(load(hub.home), peer, "POST", "/v1/nodes/writes", json.dumps(body).encode(), timeout_s=60)[1]
    )


def test_a_server_writes_through_an_edge_node():
    with (
        with_openssh(),
        libmodbus_server(holding={SETPOINT: 730}) as device,
        machines("hub", "north", edges=("north",)) as (hub, north),
    ):
        wait_for_tunnel(hub, "north")
        deploy(hub, "dairy", f"topics: {{readings: {{}}}}{stage_on(device.port)}{PLACEMENT}").good()
        wait_until_writable(hub, "north")
        assert "DEVICE@NODE" in hub.hw("values", "write", "pasteur", "setpoint", "74").out
        assert hub.hw("values", "write", "pasteur@north", "setpoint", "79").code == 2
        done = hub.hw("values", "write", "pasteur@north", "setpoint", "74.5", "--expect", "73").good()
        assert done.out == "confirmed: pasteur@north setpoint 73.0 → 74.5 °C\n"
        north.hw("values", "write", "pasteur", "setpoint", "75").good()
        assert [(write["node"], write["value"]) for write in audited(hub, "every")] == [("north", 74.5), ("north", 75)]
        assert audited(north)[0]["by"].endswith("@hub")
        (listed,) = hub.hw("values", "devices", "--json").json["devices"]
        assert listed["writable"]["setpoint"]["max"] == 78
        devices = json.dumps([{"topic": "readings", "key": "pasteur", "node": "north"}])
        marks = Client(hub.home).call("GET", "/v1/annotations", devices=devices)["writes"]
        assert [mark["value"] for mark in marks] == [75, 74.5]

        # A server resends a request whose pooled connection was closed, and a network can delay it.
        deadline = {"boot_id": boot_id(), "at": time_since_boot_s() + 60}
        with ThreadPoolExecutor() as pool:
            twice = list(pool.map(lambda _: forward(hub, "a", 76, deadline), range(2)))
        assert twice == [forward(hub, "a", 76, deadline)] * 2 and twice[0]["outcome"] == "confirmed"
        assert forward(hub, "b", 77, {**deadline, "at": time_since_boot_s()})["outcome"] == "refused"
        assert forward(hub, "c", 77, {**deadline, "boot_id": "earlier"})["outcome"] == "refused"
        assert request(north, hub, "POST", "/v1/nodes/writes", {})[0] == 403

        os.kill(north.pid("system"), signal.SIGSTOP)
        try:
            assert hub.hw("values", "write", "pasteur@north", "setpoint", "77").code == 2
        finally:
            os.kill(north.pid("system"), signal.SIGCONT)
        wait_until_writable(hub, "north")
        north.hw("down").good()
        assert hub.hw("values", "write", "pasteur@north", "setpoint", "77").code == 2
        assert [write["value"] for write in audited(hub, "every")] == [74.5]
        assert [write.values for write in device.writes()] == [[745], [750], [760]]
