"""The OPC UA example collects readings, reports an outage, and lists the server's variables."""

import json
import shutil

from headworks.client import Client
from support.cli import Site, site
from support.ports import free_port
from support.station import FOLDER
from support.waiting import wait_for


def expect_level(here: Site, quality: str) -> None:
    def qualities() -> set[str]:
        (record,) = Client(here.home).call("GET", "/v1/records/readings", key="level", limit=1)["records"]
        (live,) = Client(here.home).call("GET", "/v1/values", name="plc.level")["values"]
        return {json.loads(record["value"])["quality"], live["quality"]}

    wait_for(lambda: qualities() == {quality}, f"a {quality} level")


def test_the_opcua_example_runs() -> None:
    with site() as here:
        port, file = free_port(), shutil.copytree(FOLDER.parent / "opcua", here.root / "opcua") / "platform.yaml"
        text = file.read_text().replace("14840", str(port))
        file.write_text(text + "  explore: {from: '${endpoint}', to: readings}\n")
        here.hw("up", str(file.parent), "--wait").good()
        expect_level(here, "good")
        listing = here.hw("stage", "try", "explore").good()
        assert "nsu=urn:example:plant;s=Tank.Level" in listing.out + listing.err
        here.hw("stop", "simulator").good()
        expect_level(here, "bad")
        wait_for(lambda: "cannot read opc.tcp://" in here.hw("status").out, "the warning")
        here.hw("stop", "plc").good()
        assert "Traceback" not in here.hw("logs", "plc").out
