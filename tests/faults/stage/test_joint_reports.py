"""A worker reports the counts and the devices of all its stages in one request."""

import json
import os
import signal

import msgspec
import psutil

from headworks.home import Layout
from headworks.model.stage.reports import PATH, StageReceipt, StageReport, TargetCounts
from headworks.streams.address import bootstrap_of
from headworks.unit.calls import Endpoint, call
from support.cli import site
from support.modbus_fleet import modbus_fleet
from support.stages import produce
from support.waiting import TIMEOUT_S, wait_for

STAGES = """
topics: {raw: {}}
stages:
  copy: {from: raw, to: copied}
  left: {from: "modbus://127.0.0.1:%d?name=left", fields: {level: holding 5 int16}, to: readings}
  right: {from: "modbus://127.0.0.1:%d?name=right", fields: {level: holding 5 int16}, to: readings, own_process: true}
"""


def test_counts_and_devices_reach_each_system_process_under_the_token_of_their_run() -> None:
    def get(path: str) -> dict:
        return json.loads(call(Endpoint(socket_path, "", TIMEOUT_S), "GET", path))

    def delivered(name: str) -> int:
        return sum(target["delivered"] for target in get("/v1/stages")["stages"].get(f"main/{name}", ()))

    def wait_for_polls() -> None:
        for name in ("left", "right"):
            before = wait_for(lambda: delivered(name))  # noqa: B023
            wait_for(lambda: delivered(name) > before)  # noqa: B023
        wait_for(lambda: [device["state"] for device in get("/v1/devices")["devices"]] == ["good", "good"])

    with site() as here, modbus_fleet(2) as fleet:
        here.up(STAGES % tuple(fleet.ports))
        socket_path = str(here.home / Layout.SYSTEM_SOCKET)
        for count in (1, 2, 3):
            produce(bootstrap_of(str(here.home), "embedded"), "raw", [{"n": count}])
            wait_for(lambda: delivered("copy") == count)  # noqa: B023
        wait_for_polls()

        os.kill(here.pid("system"), signal.SIGKILL)
        assert wait_for(lambda: delivered("copy")) == 3
        wait_for_polls()

        token = psutil.Process(here.units()["right"]["pid"]).environ()["HEADWORKS_TOKEN"]
        counts = [TargetCounts(7, None)]
        reports = [StageReport("ended", counts), StageReport(token, counts, b"garbage"), StageReport(token, counts * 2)]
        response = call(Endpoint(socket_path, token), "POST", PATH, msgspec.msgpack.encode(reports))
        receipts = msgspec.json.decode(response, type=list[StageReceipt])
        assert receipts == [StageReceipt(), StageReceipt(has_counts=True), StageReceipt()]
        assert delivered("copy") == 3
