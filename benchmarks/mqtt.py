"""The CPU time and memory of an MQTT stage beside a bare paho subscriber that stores nothing.

    python benchmarks/mqtt.py                                 # as fast as possible
    python benchmarks/mqtt.py --rate 1000 --messages 10000

Both receive the same QoS 1 messages from Mosquitto over MQTT 5, at the same time. CPU time is measured from the
subscription to the last message. The contents of the topic are verified.
"""

import argparse
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import psutil
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion

from headworks.model.stage.specs import StageSpec
from headworks.streams.client.connect import connect
from support.broker_server import running
from support.mosquitto import mosquitto
from support.ports import own_folder
from support.processes import started
from support.stages import running_stage, values
from support.waiting import wait_for

SUBSCRIBER = """
import itertools, sys
from paho.mqtt.client import CallbackAPIVersion, Client, MQTTv5, PacketTypes, Properties
port, total = map(int, sys.argv[1:])
client, counter = Client(CallbackAPIVersion.VERSION2, protocol=MQTTv5), itertools.count(1)
client.on_subscribe = lambda *_: print("subscribed", flush=True)
client.on_message = lambda *_: next(counter) == total and print("done", flush=True)
properties = Properties(PacketTypes.CONNECT)
properties.ReceiveMaximum = 1000
client.connect("127.0.0.1", port, properties=properties)
client.subscribe("plant/#", qos=1)
client.loop_forever()
"""


def publish(port: int, messages: int, rate: float) -> None:
    client = Client(CallbackAPIVersion.VERSION2)
    client.max_inflight_messages = 1000
    client.connect("127.0.0.1", port)
    client.loop_start()
    started_at = time.monotonic()
    for number in range(1, messages + 1):
        if rate:
            time.sleep(max(0.0, started_at + number / rate - time.monotonic()))
        sent = client.publish(f"plant/{number % 100}", b'{"n":%d,"celsius":21.5,"quality":"good"}' % number, qos=1)
        if number % 1000 == 0 or number == messages:
            sent.wait_for_publish()
    client.disconnect()
    client.loop_stop()


def cpu_s(pid: int) -> float:
    return sum(psutil.Process(pid).cpu_times()[:2])


def measure(directory: Path, messages: int, rate: float) -> str:
    """One round, as a table row."""
    with (
        running(directory) as broker,
        mosquitto(directory) as hub,
        running_stage(directory, broker.address, StageSpec(f"{hub.url}/plant/#", ("raw",))) as stage,
        started([sys.executable, "-c", SUBSCRIBER, str(hub.port), str(messages)], stdout=subprocess.PIPE) as bare,
        connect(broker.address) as client,
    ):
        assert bare.stdout.readline()
        wait_for(lambda: "subscribed" in stage.log())
        before_s = {process.pid: cpu_s(process.pid) for process in (stage.process, bare, broker.process)}
        publish(hub.port, messages, rate)
        assert bare.stdout.readline()
        wait_for(lambda: client.committed("main.stage.to.raw")["raw", 0].offset >= messages)
        stage_us, bare_us, broker_us = ((cpu_s(pid) - start) * 1e6 / messages for pid, start in before_s.items())
        (peak_kib,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{stage.process.pid}/status").read_text())
        assert [value["n"] for value in values(broker.address, "raw")] == list(range(1, messages + 1))
    ratios = f"{stage_us / bare_us:.2f} | {(stage_us + broker_us) / bare_us:.2f}"
    return f"| {ratios} | {stage_us:.0f} / {broker_us:.0f} / {bare_us:.0f} | {int(peak_kib) * 1024 / 1e6:.0f} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--messages", type=int, default=30_000)
    parser.add_argument("--rate", type=float, default=0, help="messages per second; default: unlimited")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print(f"{machine.describe()}, {options.messages:,} messages\n")
    print("| stage ÷ paho | with the topic broker | CPU µs per message: stage / broker / paho | peak MB of the stage |")
    print("|---|---|---|---|")
    for _ in range(options.rounds):
        directory = own_folder(prefix="hw-bench-")
        try:
            print(measure(directory, options.messages, options.rate), flush=True)
        finally:
            shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
