"""The driver, simulator and contract of docs/devices/drivers.md, taken from that page."""

import re
import zipfile
from pathlib import Path

from headworks.home import Layout
from support.wheels import tiny_wheel

PAGE = (Path(__file__).parents[2] / "docs/devices/drivers.md").read_text()
DRIVER, _TESTS = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)


def contract_of(code=DRIVER):
    names = {}
    exec(code + _TESTS.replace("from scale_driver import ScaleDriver", ""), names)
    return names["TestScaleDriver"]


def scale():
    """Yields the port of a simulated scale."""
    return contract_of()().counterpart()


def driver_wheel(directory, code=DRIVER, version="1.0"):
    entry_points = "[headworks.drivers]\nscale = scale_driver:ScaleDriver\n"
    files = {"scale_driver.py": code, f"scale_driver-{version}.dist-info/entry_points.txt": entry_points}
    return tiny_wheel(directory, "scale_driver", version, files)


def unpack_driver(home, code=DRIVER):
    """Install without pip."""
    with zipfile.ZipFile(driver_wheel(home, code)) as wheel:
        wheel.extractall(home / Layout.PLUGINS / "scale-driver")
