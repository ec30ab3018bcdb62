"""Limits on what the commands and resident processes load. They decide whether a dependency is affordable.

If a test fails, import the new module with `lazy import`. `python -X importtime` shows what imports it.
"""

import json
import socket
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

VERSION = (str(Path(sys.executable).with_name("hw")), "--version")
WORKER = ("-m", "headworks.stage.worker")  # exits when it finds that no stage is waiting
BROKER = ("-c", "import headworks.streams.__main__")
SYSTEM = ("-c", "import headworks.system.__main__, headworks.system.serving")
EMPTY = ("-c", "pass")
REFERENCE = ("-c", "import asyncio")  # the unit of CPU time, so that the speed of the machine does not matter
ATTEMPTS = 5  # the first may have to compile, and other tests disturb the timing

# A child inherits the peak memory of its parent, so a small process starts it.
MEASURE = """
import os, sys
pid = os.posix_spawn(sys.executable, [sys.executable, "-X", "importtime", *sys.argv[1:]], os.environ)
_, status, usage = os.wait4(pid, 0)
print([usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024])
sys.exit(os.waitstatus_to_exitcode(status))
"""


class Cost(NamedTuple):
    modules: set[str]
    cpu_s: float
    memory_mib: float


def measure(arguments):
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("")
        listener.listen()
        command = [sys.executable, "-S", "-c", MEASURE, *arguments]
        done = subprocess.run(command, stdin=listener, capture_output=True, text=True, check=True)
    modules = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    return Cost(modules, *json.loads(done.stdout.splitlines()[-1]))


@pytest.mark.parametrize(("arguments", "modules_max"), [(VERSION, 206), (WORKER, 494)], ids=["version", "worker"])
def test_few_modules_are_loaded(arguments, modules_max):
    modules = measure(arguments).modules - measure(EMPTY).modules
    assert "headworks.errors" in modules
    assert len(modules) <= modules_max, " ".join(sorted(modules))


@pytest.mark.parametrize(
    ("arguments", "time_max", "memory_mib_max"),
    [(VERSION, 2, 15), (BROKER, 4, 27), (WORKER, 6, 35), (SYSTEM, 14, 68)],
    ids=["version", "broker", "worker", "system"],
)
def test_imports_take_little_time_and_memory(arguments, time_max, memory_mib_max):
    """`time_max` is a multiple of the reference, and `memory_mib_max` excludes the interpreter itself."""
    for _ in range(ATTEMPTS):
        cost = measure(arguments)
        time = cost.cpu_s / measure(REFERENCE).cpu_s
        memory_mib = cost.memory_mib - measure(EMPTY).memory_mib
        if time <= time_max and memory_mib <= memory_mib_max:
            return
    pytest.fail(f"the imports take {time:.1f} times the reference, and {memory_mib:.1f} MiB")
