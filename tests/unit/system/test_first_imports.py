"""The first unit waits for the modules that the system process loads before its first turn."""

import subprocess
import sys
from pathlib import Path

import hwboot

LATER = ("system.health", "system.cleanup", "system.api.endpoints", "core.health", "host.machine", "streams.client.c")


def test_observers_and_the_api_are_not_loaded_before_the_first_turn():
    program = "import sys, headworks.system.__main__; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert "headworks.system.loop.loop" in loaded
    assert [name for name in loaded if name.removeprefix("headworks.").startswith(LATER)] == []
    assert {"pydantic", "tarfile", "yaml"}.isdisjoint(loaded)


def test_boot_does_not_load_typing():
    source = Path(hwboot.__file__).parents[1]
    program = "import sys, hwboot.__main__, hwboot.collector; sys.exit('typing' in sys.modules)"
    subprocess.run([sys.executable, "-S", "-c", program], cwd=source, check=True)


def test_the_api_does_not_import_cli_or_broker_modules():
    """Requests wait for these imports after each restart of the system process."""
    program = "import sys, headworks.system.__main__, headworks.system.serving; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert "headworks.system.api.streaming.records" in loaded
    assert {"pydantic", "yaml", "headworks.streams.log.log"}.isdisjoint(loaded)
