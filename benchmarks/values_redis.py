"""Values on Redis: readings of simulated PLCs at a fixed rate, from a unit through the platform to a reader of Redis.

    python benchmarks/values_redis.py [--seconds 60] [--rate 100000] [--stall 2]

The unit calculates a hundred stations with the model of `examples/station`, and sends their registers with
`unit.values`. This program reads the stream in Redis, and compares the number and the sum of what has arrived with
what was sent. In the middle the system process is stopped for a while, as on a busy machine.

Exits with status 1 if any reading is lost.
"""

import argparse
import json
import random
import sys
import time
from pathlib import Path

import machine
import msgspec
import psutil
from redis import Redis

from headworks import unit
from headworks.values.redis import READINGS

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "examples" / "station")]

STATIONS = 100
CYCLE = 4  # the reads per simulation step, which costs more than sending
END_S = 30.0  # for the last readings
PLATFORM = """
engines: {{values: "redis://:${{secret:redis}}@127.0.0.1:{port}/0"}}
services:
  plc: {{command: [python, {script}, --send, --seconds, "{seconds}", --rate, "{rate}"], restart: never}}
"""


def send(seconds: float, rate: int) -> None:
    """Run as a unit, and write the totals to the file `sent`."""
    from plant import REGISTERS, step, to_registers
    from plant import STATIONS as PLANTS

    chance, plants = random.Random(1), [PLANTS[1]] * STATIONS
    names = [f"station-{number}.{address}" for number in range(STATIONS) for address in range(REGISTERS)]
    rounds, total, began = round(seconds * rate / len(names)), 0, time.monotonic()
    for number in range(rounds):
        time.sleep(max(0.0, began + number * len(names) / rate - time.monotonic()))
        part = slice(number % CYCLE, None, CYCLE)
        plants[part] = [step(plant, 0.1, chance) for plant in plants[part]]
        registers = [register for plant in plants for register in to_registers(plant)]
        unit.values(dict(zip(names, registers, strict=True)))
        total += sum(registers)
    unit.flush(END_S)
    Path("sent.new").write_text(json.dumps([rounds * len(names), total, time.monotonic() - began, time.process_time()]))
    Path("sent.new").rename("sent")
    time.sleep(3600)


def measure(seconds: float, rate: int, stall_s: float) -> bool:
    """Print the figures, and return whether all readings arrived."""
    from support.cli import site
    from support.redis import PASSWORD, redis_server

    with redis_server() as server, site() as here, Redis.from_url(server.url) as redis:
        redis.config_set("appendonly", "no")  # Redis's default
        (here.home / "secrets").mkdir(parents=True)
        (here.home / "secrets/redis").touch(0o600)
        (here.home / "secrets/redis").write_text(PASSWORD)
        here.up(PLATFORM.format(port=server.port, script=Path(__file__).resolve(), seconds=seconds, rate=rate))
        system, sent, began = psutil.Process(here.pid("system")), here.folder / "sent", time.monotonic()
        position, count, total, last_at = b"0-0", 0, 0, began
        memory: list[tuple[int, int]] = []  # of each second
        while not (sent.exists() and count >= json.loads(sent.read_text())[0]) and time.monotonic() - last_at < END_S:
            for _, entries in redis.xread({READINGS: position}, count=50, block=200) or ():
                readings = [item for _, fields in entries for item in msgspec.json.decode(fields[b"readings"])]
                position, last_at = entries[-1][0], time.monotonic()
                count, total = count + len(readings), total + sum(item[1] for item in readings)
            if stall_s and count >= seconds * rate / 2:
                system.suspend()
                try:
                    time.sleep(stall_s)
                finally:
                    system.resume()
                stall_s = 0.0
            if time.monotonic() - began >= len(memory):
                memory.append((system.memory_info().rss, redis.info("memory")["used_memory"]))
        expected_count, wanted_total, took_s, unit_s = json.loads(sent.read_text())
        redis_s = sum(redis.info("cpu")[name] for name in ("used_cpu_user", "used_cpu_sys"))
        busy_s = {"unit": unit_s, "system process": sum(system.cpu_times()[:2]), "Redis": redis_s}
    print(f"sent                 {expected_count:,} readings in {took_s:.1f} s: {expected_count / took_s:,.0f} /s")
    print(f"read from Redis      {count:,}; their sum is {'the same' if total == wanted_total else 'DIFFERENT'}")
    for at, name in enumerate(("the system process", "Redis")):
        halves = [max(item[at] for item in part) / 1e6 for part in (memory[: len(memory) // 2 + 1], memory)]
        print(f"{name:20} at most {halves[0]:.0f} MB in the first half, {halves[1]:.0f} MB until the end")
    print("CPU time            ", ", ".join(f"{name} {item:.1f} s" for name, item in busy_s.items()))
    return bool((count, total) == (expected_count, wanted_total))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--rate", type=int, default=100_000)
    parser.add_argument("--stall", type=float, default=2.0, help="seconds for which the system process is stopped")
    parser.add_argument("--send", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    print(f"{machine.describe()}\n", flush=True)
    if options.send:
        send(options.seconds, options.rate)
    elif not measure(options.seconds, options.rate, options.stall):
        sys.exit(1)


if __name__ == "__main__":
    main()
