"""Publishes this machine's metrics to the topic `host.readings` every --every seconds."""

import argparse
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from headworks.unit import topics
from station import begin, say


def measure() -> Iterator[dict[str, float]]:
    """Yield CPU usage since the previous sample, memory and disk usage (in percent), and the 1-minute load."""
    busy, total = processor_time()
    while True:
        before, (busy, total) = (busy, total), processor_time()
        memory = dict(line.split()[:2] for line in Path("/proc/meminfo").read_text().splitlines())
        disk = shutil.disk_usage("/")
        yield {
            "cpu": percent(busy - before[0], total - before[1]),
            "memory": percent(1 - int(memory["MemAvailable:"]) / int(memory["MemTotal:"]), 1),
            "disk": percent(disk.used, disk.used + disk.free),
            "load": round(os.getloadavg()[0], 2),
        }


def processor_time() -> tuple[int, int]:
    """Return the busy and total CPU time in ticks."""
    ticks = [int(number) for number in Path("/proc/stat").read_text().split(maxsplit=9)[1:9]]
    return sum(ticks) - ticks[3] - ticks[4], sum(ticks)  # without idle and iowait


def percent(part: float, whole: float) -> float:
    return round(100 * part / whole, 1) if whole else 0.0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--every", type=float, default=5.0, metavar="SECONDS")
    options = parser.parse_args()

    begin()
    say(f"measuring {os.cpu_count()} CPUs every {options.every:g} s")
    readings = measure()
    next(readings)  # CPU usage is measured between two readings
    while True:
        time.sleep(options.every)
        topics.write("host.readings", next(readings))


if __name__ == "__main__":
    main()
