"""End-to-end record latency at 1,000 records a second, directly and through a stage.

    python benchmarks/latency.py                    # a minute each: steady, an upgrade, changes of the chain
    python benchmarks/latency.py --only steady --seconds 10
    python benchmarks/latency.py --durability none  # topics whose writers do not wait for the disk

    producer ─► raw ─┬─► handler
                     └─► stage with SQL ─► good ─► handler

Both paths run concurrently on topics that sync every write, first with one partition (the default), then with three.
Each record is timed from its scheduled millisecond, which avoids coordinated omission. The upgrade is a release that
replaces both handlers and the stage at once. The changes are five calls of `hw apply`, which insert two upstream
stages, reorder them, bypass one and remove both. Every record must still arrive exactly once.

The baseline appends the same records to a plain file and syncs it, a lower bound for any durable path. The direct path
waits for the disk once, the path through the stage three times.
"""

import argparse
import json
import os
import struct
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import machine
import msgspec
from tables import Results, Row, table

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from headworks.config.building.stages import PROGRAM
from headworks.model.releases.releases import Release, Upgrade
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, TopicSpec, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.consumer_upgrades import Shop
from support.waiting import wait_for

RATE, KEYS, WARM_UP = 1000, 100, 2000
DISK_S_MAX = 10
VALUE = b'{"n": %d, "due": %d, "celsius": 21.5}'
TIMING = struct.Struct("qq")  # the number of a record, and the nanoseconds that it took
HANDLER = f"""
import os, struct, sys, time
from headworks.unit import topics
timings = os.open(sys.argv[2], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
for record in topics.read(sys.argv[1]):
    value = record.json()
    os.write(timings, struct.pack("{TIMING.format}", value["n"], time.monotonic_ns() - value["due"]))
"""
PATHS = {"raw": "producer → handler", "good": "producer → stage → handler"}
PHASES = {"steady": "", "upgrade": " with an upgrade", "changes": " with chain changes"}
CHAINS = ("a", "ab", "ba", "bA", "")  # the stages before the last one; a capital is bypassed
QUERY = "select n, due, celsius * 1.8 + 32 as fahrenheit, '{}' as v from records"


def deploy(shop: Shop, number: int, like: TopicSpec) -> None:
    """A release in which all units differ from those before."""
    name = f"r{number}"
    (shop.here.home / "modules/shop/version" / name).mkdir(parents=True)
    usual = {"triggers": (OnStart(),), "ready": Ready("spawned"), "upgrade": Upgrade(0, healthy_for_s=0.5)}
    commands = {topic: (sys.executable, "-c", HANDLER, topic, str(shop.here.root / topic), name) for topic in PATHS}
    units = [UnitSpec("shop", f"on-{topic}", "service", command, "/", **usual) for topic, command in commands.items()]
    stage = StageSpec("raw", ("good",), QUERY.format(name))
    units.append(UnitSpec("shop", "good", "service", PROGRAM, "/", stage=stage, **usual))
    topics = {topic: msgspec.structs.replace(like, name=topic) for topic in PATHS}
    spec = PlatformSpec("test", {unit.full_name: unit for unit in units}, topics=topics)
    release = msgspec.to_builtins(Release("shop", name, f"digest of {name}", spec, source="folder"))
    assert shop.over(shop.client.call("POST", "/v1/apps/shop/releases", release)["request"]) == "done"


def platform_file(here: Site, chain: str, like: TopicSpec) -> str:
    """The handlers and stages, with these stages before the last one."""
    names, stages = [*chain.lower(), "good"], dict[str, object]()
    for source, name in zip(["raw", *names], names, strict=False):
        query = QUERY.format("") if name == "good" else "select * from records where celsius > 0"
        stages[name] = {"from": source, "to": name, "sql": query, "bypass": name.upper() in chain}
    (here.root / "handler.py").write_text(HANDLER)
    program = [sys.executable, str(here.root / "handler.py")]
    services = {f"on-{topic}": {"command": [*program, topic, str(here.root / topic)]} for topic in PATHS}
    topics = {name: {"partitions": like.partitions, "durability": like.durability} for name in (*PATHS, "a", "b")}
    return f"topics: {json.dumps(topics)}\nservices: {json.dumps(services)}\nstages: {json.dumps(stages)}\n"


def when_due(numbers: range) -> Iterator[list[tuple[int, int]]]:
    """Yield batches of the record numbers that are due, with their scheduled times."""
    done, began_ns = 0, time.monotonic_ns()
    while done < len(numbers):
        time.sleep(max(0, began_ns + done * 10**9 // RATE - time.monotonic_ns()) / 1e9)
        due = min(len(numbers), (time.monotonic_ns() - began_ns) * RATE // 10**9 + 1)
        yield [(numbers[number], began_ns + number * 10**9 // RATE) for number in range(done, due)]
        done = due


def write(address: str, numbers: range) -> None:
    """Write these records to the first topic."""
    with connect(address) as client:
        writer = client.producer()
        for times in when_due(numbers):
            writer.append("raw", [Record(b"%d" % (n % KEYS), VALUE % (n, at)) for n, at in times])


def disk_alone(seconds: int) -> list[float]:
    """The milliseconds until each record is synced to a file, sorted."""
    ms = list[float]()
    with site() as here, (here.root / "file").open("wb", buffering=0) as file:
        for times in when_due(range(seconds * RATE)):
            file.write(b"".join(VALUE % due_at for due_at in times))
            os.fdatasync(file.fileno())
            ms += [(time.monotonic_ns() - at) / 1e6 for _, at in times]
    return sorted(ms)


def figures(phase: str, ms: list[float]) -> dict[str, float]:
    """The percentiles of sorted latencies."""
    return {f"{phase} p50": ms[len(ms) // 2], f"{phase} p99": ms[len(ms) * 99 // 100], f"{phase} max": ms[-1]}


def timings(here: Site, topic: str, numbers: range) -> list[float]:
    """Wait for these records, and return their sorted latencies in milliseconds."""

    def complete() -> list[float]:
        latencies = dict(reversed(list(TIMING.iter_unpack((here.root / topic).read_bytes()))))
        return sorted(latencies[number] / 1e6 for number in numbers)

    return wait_for(complete, f"all records of {topic}")


def measure_changes(found: dict[str, Results], seconds: int, like: TopicSpec) -> None:
    """Add the figures of each path while the chain is changed."""

    def change() -> None:
        began_at = time.monotonic()
        for number, chain in enumerate(CHAINS, 1):
            time.sleep(max(0, began_at + seconds * number / (len(CHAINS) + 1) - time.monotonic()))
            here.write(platform_file(here, chain, like))
            here.hw("apply").good()

    with site() as here, ThreadPoolExecutor(1) as pool:
        here.up(platform_file(here, "", like))
        address, numbers = here.hw("status", "--json").good().json["bootstrap"], range(WARM_UP + seconds * RATE)
        write(address, numbers[:WARM_UP])
        timings(here, "good", numbers[:WARM_UP])
        changes = pool.submit(change)
        write(address, numbers[WARM_UP:])
        changes.result()
        for topic, path in found.items():
            path.add(figures("changes", timings(here, topic, numbers[WARM_UP:])))
            assert (here.root / topic).stat().st_size == len(numbers) * TIMING.size, f"{topic} has records twice"


def measure(found: dict[str, Results], phases: list[str], seconds: int, like: TopicSpec) -> None:
    """Add the figures of each path."""
    with site() as here:
        here.up()
        shop, numbers = Shop(here), range(WARM_UP)
        deploy(shop, 0, like)
        address = here.hw("status", "--json").good().json["bootstrap"]
        write(address, numbers)
        timings(here, "good", numbers)
        for phase in phases:
            numbers = range(numbers.stop, numbers.stop + seconds * RATE)
            before, upgrade = shop.client.units()["units"], threading.Timer(seconds / 2, deploy, (shop, 1, like))
            if phase == "upgrade":
                upgrade.start()
            write(address, numbers)
            if phase == "upgrade":
                upgrade.join()
                kept = {unit["pid"] for unit in before} & {unit["pid"] for unit in shop.client.units()["units"]}
                assert len(kept) == len(before) - len(PATHS) - 1, "the upgrade has not replaced all"
            for topic, path in found.items():
                path.add(figures(phase, timings(here, topic, numbers)))


def column(phases: list[str], seconds: int, like: TopicSpec) -> tuple[list[Row], Results]:
    """All figures for topics like this one."""
    disk, rows = Results("the disk alone"), list[Row]()
    ours = Results(f"{like.partitions} partition{'s' * (like.partitions > 1)}")
    disk.add(figures("steady", disk_alone(min(seconds, DISK_S_MAX))))
    results = {topic: Results(title) for topic, title in PATHS.items()}
    if of_releases := [phase for phase in phases if phase != "changes"]:
        measure(results, of_releases, seconds, like)
    if "changes" in phases:
        measure_changes(results, seconds, like)
    paths = list(results.values())
    for phase, path in [("steady", disk), *((phase, path) for phase in phases for path in paths)]:
        title = f"{path.title}: median" if path is disk else f"{path.title}, {seconds} s{PHASES[phase]}: median"
        for name, label in (("p50", title), ("p99", "… p99"), ("max", "… maximum")):
            rows.append(Row(f"{title} {name}", label, "{:.1f} ms", compared=False))
            ours.add({rows[-1].key: path.values[f"{phase} {name}"][0]})
    return rows, ours


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--partitions", type=int, nargs="+", default=[1, 3])
    parser.add_argument("--durability", choices=("group", "none"), default="group")
    parser.add_argument("--only", choices=PHASES)
    options = parser.parse_args()
    print(f"{machine.describe()}\n", flush=True)
    phases = [options.only] if options.only else list(PHASES)
    likes = [TopicSpec("", partitions=count, durability=options.durability) for count in options.partitions]
    columns = [column(phases, options.seconds, like) for like in likes]
    print(table(columns[0][0], [results for _, results in columns]))


if __name__ == "__main__":
    main()
