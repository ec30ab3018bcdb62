"""The options of a serial port, shared by the connectors that open one."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from headworks.connector_api.declaration import Option, check_integer, choice

SERIAL_OPTIONS = {
    "baud": Option(partial(check_integer, "baud", 50, 4_000_000), "The speed of a serial line", "`9600`"),
    "parity": Option(choice("parity", "none", "even", "odd"), "`none`, `even` or `odd`", "`none`"),
    "data_bits": Option(partial(check_integer, "data_bits", 7, 8), "7 or 8", "`8`"),
    "stop_bits": Option(partial(check_integer, "stop_bits", 1, 2), "1 or 2", "`1`"),
}


def serial_settings(options: Mapping[str, Any]) -> dict[str, Any]:
    """The arguments for pyserial."""
    return {
        "baudrate": int(options.get("baud", 9600)),
        "bytesize": int(options.get("data_bits", 8)),
        "parity": options.get("parity", "none")[0].upper(),
        "stopbits": int(options.get("stop_bits", 1)),
    }
