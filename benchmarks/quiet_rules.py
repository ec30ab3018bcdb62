"""What a platform costs with few threshold rules and with many: at its start, on healthy records, and in a burst.

    python benchmarks/quiet_rules.py --seconds 60 --rules 1 50 200

The burst has 20,000 healthy records of one key, and then one that violates all rules. The producer is not measured.
"""

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import psutil

from headworks.streams.address import bootstrap_of
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import KafkaClient, RecordProducer
from headworks.streams.log.record_batch import Record
from support.platform import Platform
from support.ports import own_folder

DEVICES, WARM_UP_S, PATIENCE_S = 300, 8, 60
BURST_RECORDS = 20_000
POLL_S = 1.0


@contextmanager
def platform(directory: Path, rules: int, **settings: object) -> Iterator[Path]:
    """The home of a platform whose rules `hot0`, `hot1`, … have the limits 90, 91, …"""
    env = {"PATH": os.environ["PATH"], "HOME": str(directory), "HEADWORKS_HOME": str(directory / "home")}
    declared = {f"hot{n}": {"topic": "readings", "when": f"celsius > {90 + n}"} for n in range(rules)}
    config = {"platform": "rules", "topics": {"readings": {}}, "alerts": {"rules": declared}}
    (site := directory / "site").mkdir()
    (site / "platform.yaml").write_text(json.dumps(config | settings))
    hw = Path(sys.executable).with_name("hw")
    try:
        subprocess.run([hw, "up", ".", "--wait"], env=env, cwd=site, capture_output=True, check=True)
        yield directory / "home"
    finally:
        subprocess.run([hw, "down"], env=env, cwd=site, capture_output=True, check=True)


def processes_of(home: Path) -> list[psutil.Process]:
    boot = psutil.Process(int((home / "runtime/boot/pid").read_text().split()[0]))
    return [boot, *boot.children(recursive=True)]


def send_healthy(producer: RecordProducer, seconds: int) -> None:
    for _ in range(seconds):
        values = (b'{"celsius": %.2f}' % random.uniform(20, 60) for _ in range(DEVICES))
        now_ms = round(time.time() * 1000)
        producer.append("readings", [Record(b"sensor%d" % n, value, (), now_ms) for n, value in enumerate(values)])
        time.sleep(1)


def await_evaluation(home: Path, rules: int) -> None:
    """Rules are ready before they have read their state and the current values."""
    while True:
        stages = Platform(home).get("/v1/stages")["stages"]
        reports = [targets[0]["alarms"] for targets in stages.values()]
        if sum(alarms is not None and not alarms["is_starting"] for alarms in reports) == rules:
            return
        time.sleep(POLL_S)


def seconds_to_alarms(client: KafkaClient, rules: int) -> float:
    began_at, waiting = time.time(), {(f"alerts.hot{n}", 0): 0 for n in range(rules)}
    values = [b'{"celsius": 20}'] * BURST_RECORDS + [b'{"celsius": 99999}']
    client.producer().append("readings", [Record(b"sensor0", value, (), round(began_at * 1000)) for value in values])
    while waiting:
        assert time.time() - began_at < PATIENCE_S, f"no alarm in {waiting}"
        for batch in list(client.fetch(waiting, 500)):
            if batch.records:
                del waiting[batch.topic, 0]
    return time.time() - began_at


def measure(rules: int, seconds: int) -> str:
    """A row of the table."""
    directory = own_folder("home", prefix="hw-bench-")
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        home = stack.enter_context(platform(directory, rules))
        await_evaluation(home, rules)
        processes = processes_of(home)
        pids = [process.pid for process in processes]
        start_s = machine.cost(pids).cpu_s
        client = stack.enter_context(connect(bootstrap_of(str(home), "embedded"), PATIENCE_S))
        producer = client.producer()
        send_healthy(producer, WARM_UP_S)
        cpu_s, began_at = machine.cost(pids).cpu_s, time.monotonic()
        send_healthy(producer, seconds)
        quiet_s = machine.cost(pids).cpu_s
        percent = (quiet_s - cpu_s) / (time.monotonic() - began_at) * 100
        delay_s = seconds_to_alarms(client, rules)
        burst_s = machine.cost(pids).cpu_s - quiet_s
        threads = sum(process.num_threads() for process in processes if "headworks.stage.worker" in process.cmdline())
        memory_mb = machine.memory_mb(pids)
    return (
        f"| {rules:,} | {start_s:.1f} | {threads} | {memory_mb:.0f} | {percent:.1f} | {burst_s:.2f} | {delay_s:.2f} |"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seconds", type=int, default=60, help="of healthy records")
    parser.add_argument("--rules", type=int, nargs="+", default=[1, 50], help="the numbers of rules to measure")
    options = parser.parse_args()
    print(f"{machine.describe()}\n")
    print("| rules | first start, CPU s | threads | PSS MB | healthy, % of a core | burst, CPU s | to last alarm, s |")
    print("|---" * 7 + "|")
    for rules in options.rules:
        print(measure(rules, options.seconds), flush=True)


if __name__ == "__main__":
    main()
