"""What a platform costs with one threshold rule and with fifty, while all records are healthy.

    python benchmarks/quiet_rules.py --seconds 60

Afterwards one record violates all rules, and each must raise its alarm. The producer is not measured.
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
from support.ports import own_folder

DEVICES, WARM_UP_S, PATIENCE_S = 300, 8, 60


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


def seconds_to_alarms(client: KafkaClient, rules: int) -> float:
    began_at, waiting = time.time(), {(f"alerts.hot{n}", 0): 0 for n in range(rules)}
    client.producer().append("readings", [Record(b"sensor0", b'{"celsius": 999}', (), round(began_at * 1000))])
    while waiting:
        assert time.time() - began_at < PATIENCE_S, f"no alarm in {waiting}"
        for batch in list(client.fetch(waiting, 500)):
            if batch.records:
                del waiting[batch.topic, 0]
    return time.time() - began_at


def measure(rules: int, seconds: int) -> tuple[float, float]:
    """The percentage of a core, and the seconds until all alarms are in their topics."""
    directory = own_folder("home", prefix="hw-bench-")
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        home = stack.enter_context(platform(directory, rules))
        client = stack.enter_context(connect(bootstrap_of(str(home), "embedded"), PATIENCE_S))
        producer = client.producer()
        send_healthy(producer, WARM_UP_S)
        pids = [process.pid for process in processes_of(home)]
        cpu_s, began_at = machine.cost(pids).cpu_s, time.monotonic()
        send_healthy(producer, seconds)
        percent = (machine.cost(pids).cpu_s - cpu_s) / (time.monotonic() - began_at) * 100
        return percent, seconds_to_alarms(client, rules)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seconds", type=int, default=60, help="of each measurement")
    options = parser.parse_args()
    print(f"{machine.describe()}\n\n| rules | CPU, % of a core | record to last alarm, s |\n|---|---|---|")
    for rules in (1, 50):
        percent, delay_s = measure(rules, options.seconds)
        print(f"| {rules} | {percent:.1f} | {delay_s:.2f} |", flush=True)


if __name__ == "__main__":
    main()
