"""The throughput and latency of live values sent over a unit's channel.

    python benchmarks/values.py [--seconds 5]

On a whole platform, one unit sends readings as fast as its client accepts them. It then sends them one at a time, while
a subscriber on the same socket records each arrival.
"""

import argparse
import json
import statistics
import sys
import time
from pathlib import Path

import machine

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from headworks.model.specs import Ready
from support.channel import connection, heard, speaker
from support.platform import Platform, running, service

NAMES = 500
CHANGES = 300


def rate(platform: Platform, seconds: float) -> tuple[float, int]:
    """The readings per second that the platform accepted, and the number dropped."""
    unit = speaker(platform, "main/plc")
    names = [f"plc.{number}" for number in range(NAMES)]
    unit.values(dict.fromkeys(names, 0))
    assert unit.flush(60)
    before, began_at, round_ = _taken(platform), time.perf_counter(), 0
    while time.perf_counter() - began_at < seconds:
        round_ += 1
        unit.values(dict.fromkeys(names, round_))
        if round_ % 20 == 0:
            unit.flush(60)  # no faster than the platform takes them
    assert unit.flush(60)
    taken = _taken(platform) - before
    passed_s = time.perf_counter() - began_at
    unit.close()
    return taken / passed_s, unit.lost()


def _taken(platform: Platform) -> int:
    return int(platform.get("/v1/debug/state")["values"]["readings"])


def delays(platform: Platform) -> list[float]:
    """From a unit's call to a subscriber's message, in ms."""
    unit, taken_ms = speaker(platform, "main/plc"), []
    with connection(platform, "main/plc") as line:
        line.send(json.dumps({"type": "watch", "values": ["delay"]}))
        heard(line, "values")
        for number in range(CHANGES):
            began_at = time.perf_counter()
            unit.value("delay", number)
            heard(line, "values")
            taken_ms.append((time.perf_counter() - began_at) * 1e3)
    unit.close()
    return taken_ms


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=5.0)
    options = parser.parse_args()
    print(f"{machine.describe()}\n", flush=True)
    with running() as platform:
        platform.apply(service("plc", ["sleep", "100000"], ready=Ready(kind="spawned")))
        platform.until_found("main/plc", "ready")
        per_s, lost = rate(platform, options.seconds)
        print(f"readings from one unit     {per_s:10,.0f} /s   ({lost} lost)")
        taken_ms = sorted(delays(platform))
        p50, p99 = statistics.median(taken_ms), taken_ms[len(taken_ms) * 99 // 100]
        print(f"until a subscriber sees it {p50:10.1f} ms  (p99 {p99:.1f} ms)")


if __name__ == "__main__":
    main()
