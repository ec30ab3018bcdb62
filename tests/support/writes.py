"""A platform with one writable Modbus device, whose server logs the writes that it receives."""

from typing import Any

from headworks.client import Client
from support.cli import Site
from support.libmodbus_server import CLAMPS, LOSES_RESPONSE
from support.waiting import wait_for

SETPOINT = 10  # its address
STAGE = f"""
stages:
  pasteur:
    from: modbus://127.0.0.1:PORT/1
    fields:
      setpoint: holding {SETPOINT} int16 * 0.1
      flow: holding 11 int16
      speed: holding 12 int16
      freezer: holding 13 int16 * 0.1
      clamped: holding {CLAMPS} int16
      silent: holding {LOSES_RESPONSE} int16
    units: {{setpoint: °C}}
    writable:
      setpoint: {{min: 72, max: 78}}
      speed: {{values: [1, 2], per_day: 2}}
      freezer: {{min: -30, max: -0.5}}
      clamped: {{min: 0, max: 200}}
      silent: {{min: 0, max: 200}}
    to: readings
"""


def stage_on(port: int) -> str:
    return STAGE.replace("PORT", str(port))


def wait_until_writable(here: Site, node: str | None = None) -> None:
    """Wait until a request reaches the device. It has a wrong `expect`, so it writes nothing."""
    client = Client(here.home, node=node)
    wait_for(lambda: "instead of" in client.write("pasteur", "setpoint", 72, expect=-1)["reason"], "the device")


def audited(here: Site, node: str | None = None) -> list[dict[str, Any]]:
    """The writes in the audit that may have reached the device."""
    writes = Client(here.home, away_s=60, node=node).call("GET", "/v1/writes", limit=10_000)["writes"]
    return [write for write in writes if write["outcome"] != "refused"]
