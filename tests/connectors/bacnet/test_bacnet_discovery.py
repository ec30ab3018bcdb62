"""Listing the objects of BACnet devices. The broadcast runs in a network namespace of its own."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from headworks.connector_api.discovery import Discovery, DiscoveryRequest, FoundPoint
from headworks.connector_api.registry import parse_address
from headworks.connectors.bacnet.runtime.discovery import discover
from headworks.errors import Refused, Unavailable
from support.node_bacnet import NodeBacnet, fetch, node_bacnet
from support.waiting import TIMEOUT_S

READABLE = 22
IN_NAMESPACE = ("unshare", "-rn", "sh", "-ec", 'ip link set lo up; exec "$@"', "sh")
BROADCAST = "127.255.255.255"


def browse(address: str, **limits: Any) -> Discovery:
    return discover(DiscoveryRequest(parse_address(f"bacnet://{address}"), **limits))


@pytest.mark.parametrize("settings", [{}, {"apdu": 128}, {"apdu": 128, "multiple": "reject"}, {"multiple": "strict"}])
def test_objects_are_listed_with_names_and_units(devices: NodeBacnet, settings: dict[str, Any]) -> None:
    port = devices.start(further=60, **settings)
    (device,), warnings = browse(f"127.0.0.1:{port}?every=1m")
    assert (device.name, device.description) == ("AHU 1234", "Acme X200")
    assert device.source == f"bacnet://127.0.0.1:{port}?every=1m"
    cells = {"address": "analog-input:1", "unit": "°C", "description": "Supply air"}
    assert device.points[0] == FoundPoint("Zuluft Süd", cells)
    assert len({point.cells["address"] for point in device.points}) == READABLE + 60
    assert warnings == ["skipped 1 of 84 objects because of their types"]
    assert "who-is" not in {request["service"] for request in devices.requests(port)}


def test_a_long_list_is_cut_with_a_warning(devices: NodeBacnet) -> None:
    (device,), warnings = browse(f"127.0.0.1:{devices.start(further=400)}", points_max=10)
    assert len(device.points) == 10 and f"listed 10 of {READABLE + 400} readable objects" in warnings[0]


def test_an_old_device_needs_its_instance(devices: NodeBacnet) -> None:
    address = f"127.0.0.1:{devices.start(wildcard=False)}"
    with pytest.raises(Refused, match="does not report its instance"):
        browse(address)
    assert len(browse(f"{address}?device=1234").devices[0].points) == READABLE


def test_a_silent_device_is_unavailable(devices: NodeBacnet) -> None:
    with pytest.raises(Unavailable, match=r"no response within 0\.05s"):
        browse(f"127.0.0.1:{devices.start(lose=100)}?timeout=50ms")


def test_a_broadcast_finds_direct_and_routed_devices(tmp_path: Path) -> None:
    if subprocess.run([*IN_NAMESPACE, "true"], capture_output=True, check=False).returncode:
        pytest.skip("cannot create a network namespace")
    fetch()
    command = [*IN_NAMESPACE, sys.executable, __file__, str(tmp_path)]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])}
    output = subprocess.check_output(command, env=environment, timeout=TIMEOUT_S)
    assert json.loads(output) == [
        ["bacnet://127.0.0.1?device=1&every=5s", READABLE],
        ["bacnet://127.0.0.1:47809?device=2&network=5&mac=12&every=5s", READABLE],
    ]


def _broadcast_in_namespace(directory: Path) -> None:
    with node_bacnet(directory) as devices:
        devices.start(instance=1, host="0.0.0.0", port=47808, announce=f"{BROADCAST}:47808")
        devices.start(instance=2, host="0.0.0.0", port=47809, station={"net": 5, "adr": [12]})
        found = [browse(f"{BROADCAST}:{port}?every=5s", wait_s=2).devices for port in (47808, 47809)]
    print(json.dumps([[device.source, len(device.points)] for (device,) in found]))


if __name__ == "__main__":
    _broadcast_in_namespace(Path(sys.argv[1]))
