"""Starts a simulated storm, during which the inflow exceeds the pump's capacity for several minutes."""

import argparse

from pymodbus.client import ModbusTcpClient

from plant import STORM
from station import begin, say


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=15502)
    options = parser.parse_args()
    begin()

    with ModbusTcpClient("127.0.0.1", port=options.port) as plc:
        if plc.write_register(STORM, 1, device_id=1).isError():
            raise SystemExit("cannot begin a storm: the PLC refuses")
    say("storm started; follow it with `hw logs -f alarm`")


if __name__ == "__main__":
    main()
