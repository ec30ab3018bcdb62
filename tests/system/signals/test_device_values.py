"""The named values of a polled device, with and without a watcher, a broker or a running stage."""

import os
import signal
import time
from contextlib import closing

import msgspec

from headworks.client import Client
from headworks.client.calls import stream
from headworks.home import Layout
from headworks.unit.calls import Endpoint, call_once
from support.cli import site
from support.modbus import modbus_server
from support.ports import free_port
from support.waiting import wait_for

CONFIG = """
stages:
  meter: {from: "modbus://127.0.0.1:PORT/2?every=200ms", fields: {id: input 10 uint16}, to: readings}
  scaled:
    from: "modbus://127.0.0.1:PORT/2"
    fields: {id: input 10 uint16}
    sql: select 10 * id as id from records
    to: scaled
"""


def test_named_values_are_current_without_a_permanent_stream() -> None:
    def value(name: str = "meter.id") -> dict:
        return next(iter(Client(here.home).call("GET", "/v1/values", name=name)["values"]), {})

    def is_streaming() -> bool:
        snapshot = call_once(Endpoint(str(here.home / Layout.SYSTEM_SOCKET), ""), "GET", "/v1/devices/snapshot")
        return msgspec.msgpack.decode(snapshot)["main/meter"]["status"].get("streams_values", False)

    with site() as here, modbus_server(port := free_port()):
        here.up(CONFIG.replace("PORT", str(port)))
        wait_for(lambda: value().get("value") == value("scaled.id").get("value") == 2, "the values before `sql`")
        assert (value()["by"], value()["state"]) == ("main/meter", "good")
        assert "owns this value" in here.hw("values", "set", "meter.id", "5").err

        with closing(stream(str(here.home / Layout.SYSTEM_SOCKET), "/v1/values/watch?name=meter.*")) as watch:
            times = [item["at"] for _ in range(6) for item in next(watch)["values"]]
            assert is_streaming()
        assert times == sorted(set(times))
        wait_for(lambda: not is_streaming(), "the end of the stream")

        os.kill(broker := here.pid("broker"), signal.SIGSTOP)
        try:
            frozen_at = time.time()
            wait_for(lambda: value()["at"] > frozen_at + 1, "a reading that the topic lacks")
        finally:
            os.kill(broker, signal.SIGCONT)

        os.kill(system := here.pid("system"), signal.SIGKILL)
        wait_for(lambda: here.pid("system") != system)
        wait_for(lambda: here.hw("values", "get", "meter.id", "scaled.id").out == "2\n2\n")
        here.hw("stop", "meter").good()
        assert (value()["value"], value()["state"]) == (2, "disconnected")
