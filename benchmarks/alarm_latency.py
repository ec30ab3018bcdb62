"""What `commit_interval` costs and gains, for 200 MQTT sensors at 1 Hz and ten rules.

    python benchmarks/alarm_latency.py

The costs are those of healthy records. Then a sensor violates one rule every 0.7 seconds for up to a minute, and the
latency lasts from its message to the record in the rule's topic. The home is on a loop device, which needs root.
"""

import argparse
import json
import shutil
import statistics
import sys
import threading
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion
from quiet_rules import PATIENCE_S, WARM_UP_S, platform, processes_of
from whole_platform import disk, disk_counters

from headworks.streams.address import bootstrap_of
from headworks.streams.client.connect import connect
from support.mosquitto import mosquitto
from support.ports import own_folder

SENSORS, RULES, SLICES, SLICES_PER_SPIKE = 200, 10, 10, 7
MAX_SPIKING_S = 60


def publish(client: Client, seconds: int, *, has_spikes: bool) -> list[float]:
    """Returns the time of each spike."""
    spikes = list[float]()
    for number in range(seconds * SLICES):
        values = dict.fromkeys(range(number % SLICES, SENSORS, SLICES), 20.5 + number % 30)
        if has_spikes and number % SLICES_PER_SPIKE == 0:
            values[list(values)[len(spikes) % len(values)]] = 90.5
            spikes.append(time.time())
        for sensor, value in values.items():
            client.publish(f"plant/s{sensor}", json.dumps({"celsius": value}), qos=1)
        time.sleep(1 / SLICES)
    return spikes


def follow_alarms(home: Path, alarms: list[float], done: threading.Event) -> None:
    offsets = {("alerts.hot0", 0): 0}
    with connect(bootstrap_of(str(home), "embedded"), PATIENCE_S) as client:
        while not done.is_set():
            for batch in client.fetch(dict(offsets), 500):
                offsets[batch.topic, 0] = batch.following
                alarms += [time.time() for record in batch.records if b'"firing"' in (record.value or b"")]


def measure(interval: str, seconds: int) -> str:
    """A row of the table."""
    directory, alarms, done = own_folder("home", prefix="hw-bench-"), list[float](), threading.Event()
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        hub = stack.enter_context(mosquitto(directory, "max_inflight_messages 0"))
        stages = {"sensors": {"from": f"{hub.url}/plant/#", "to": "readings"}}
        home = stack.enter_context(
            platform(stack.enter_context(disk()), RULES, stages=stages, commit_interval=interval)
        )
        client = Client(CallbackAPIVersion.VERSION2)
        client.connect("127.0.0.1", hub.port)
        client.loop_start()
        stack.callback(client.loop_stop)
        publish(client, WARM_UP_S, has_spikes=False)
        reader = threading.Thread(target=follow_alarms, args=(home, alarms, done))
        reader.start()
        stack.callback(reader.join)
        stack.callback(done.set)
        processes = processes_of(home)

        def usage() -> tuple[float, int, float]:
            cpu_s = machine.cost(process.pid for process in processes).cpu_s
            return cpu_s, disk_counters(home)[0], time.monotonic()

        before = usage()
        publish(client, seconds, has_spikes=False)
        cpu_s, written_bytes, took_s = (end - start for start, end in zip(before, usage(), strict=True))
        spikes = publish(client, min(seconds, MAX_SPIKING_S), has_spikes=True)
        publish(client, WARM_UP_S, has_spikes=False)
    delays_s = [alarm - spike for spike, alarm in zip(spikes, alarms, strict=True)]
    costs = f"{cpu_s / took_s * 100:.1f} | {written_bytes / took_s * 86400 / 1e9:.1f}"
    return f"| `{interval}` | {statistics.median(delays_s):.2f} | {max(delays_s):.2f} | {costs} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seconds", type=int, default=600, help="for which the costs are measured")
    options = parser.parse_args()
    print(f"{machine.describe()}\n")
    print(f"| `commit_interval` | median, s | maximum, s | CPU, % of a core | written, GB a day |\n{'|---' * 5}|")
    for interval in ("1s", "250ms"):
        print(measure(interval, options.seconds), flush=True)


if __name__ == "__main__":
    main()
