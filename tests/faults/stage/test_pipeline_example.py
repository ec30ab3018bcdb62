"""examples/pipeline loses nothing when its stages, servers and connections fail.

The example runs with free ports and shorter intervals. A copy of its stages, with the suffix `2`, reaches the same
servers through relays that the test cuts.
"""

import asyncio
import io
import json
import os
import shutil
import signal
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager
from itertools import count
from statistics import fmean
from threading import Event
from typing import Any
from urllib.parse import urlsplit

import boto3
import psycopg
import pyarrow.parquet as pq
import pytest
import yaml
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion

from headworks.operations.topics.records import newest_records
from headworks.streams.client.connect import connect
from support.cli import Site
from support.docs import ROOT
from support.ports import free_port
from support.recipes import environment_of, service_site
from support.relay import relay
from support.secret_commands import set_secret
from support.shipped_recipes import declare
from support.waiting import wait_for

EXAMPLE = ROOT / "examples/pipeline"
WINDOW_S = 2
RECOVERY_S = 180


def up(here: Site, config: dict[str, Any]) -> None:
    (here.folder / "platform.yaml").write_text(yaml.safe_dump(config))
    here.hw("up", str(here.folder), "--wait").good()


def example(plc_port: int) -> Any:
    text = (EXAMPLE / "platform.yaml").read_text().replace("15503", str(plc_port))
    config = yaml.safe_load(text.replace("10s", f"{WINDOW_S}s").replace("30s", "3s"))
    for name in ("hub", "db", "lake"):
        config["services"][name] = yaml.safe_load(declare(config["services"][name]["use"]))["services"]["server"]
    config["services"]["devices"]["bind"] = ["hub", "db", "lake"]  # for the credentials of the test
    return config


def relayed_stages(stages: dict[str, Any], env: dict[str, str], via_relay: Callable[[str], str]) -> dict[str, Any]:
    bucket = f"{env['AWS_ACCESS_KEY_ID']}:${{secret:lake}}@files"
    targets = [
        f"{via_relay(env['DATABASE_URL'])}?table=averages2",
        f"parquet:s3://{bucket}/averages2/?every=3s&endpoint={via_relay(env['AWS_ENDPOINT_URL_S3'])}",
    ]
    return {
        "boiler2": stages["boiler"] | {"from": via_relay(stages["boiler"]["from"]), "to": "readings2"},
        "sensors2": {"from": f"{via_relay(env['MQTT_URL'])}/plant/#", "to": "readings2"},
        "averages2": stages["averages"] | {"from": "readings2", "to": targets},
    }


@contextmanager
def publishing(url: str) -> Iterator[list[int]]:
    """Publish numbered messages, and yield those that Mosquitto has acknowledged."""
    hub, acknowledged, done = urlsplit(url), list[int](), Event()
    client = Client(CallbackAPIVersion.VERSION2)
    client.username_pw_set(hub.username, hub.password)
    client.reconnect_delay_set(1, 1)
    client.on_publish = lambda _client, _data, number, *_: acknowledged.append(number)
    client.connect("127.0.0.1", hub.port)
    client.loop_start()

    def send() -> None:
        for number in count(1):
            assert client.publish("plant/test", json.dumps({"celsius": number}), qos=1).mid == number
            if done.wait(0.1):
                return

    with ThreadPoolExecutor(1) as pool:
        sender = pool.submit(send)
        try:
            yield acknowledged
        finally:
            done.set()
            client.disconnect()
            client.loop_stop()
        sender.result()


@contextmanager
def background_loop() -> Iterator[tuple[asyncio.AbstractEventLoop, AsyncExitStack]]:
    """Runs the relays while the test blocks."""
    done, stack = asyncio.Event(), AsyncExitStack()

    async def serve() -> None:
        async with stack:
            await done.wait()

    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner, ThreadPoolExecutor(1) as pool:
        loop = runner.get_loop()
        pool.submit(runner.run, serve())
        try:
            yield loop, stack
        finally:
            loop.call_soon_threadsafe(done.set)


def readings(here: Site, topic: str) -> list[tuple[float, str, float | None]]:
    with connect(here.hw("status", "--json").json["bootstrap"]) as cluster:
        records = [record for _, record in newest_records(cluster, topic, 1_000_000)]
    return [
        (record.timestamp_ms / 1000, record.key.decode(), json.loads(record.value)["celsius"]) for record in records
    ]


def table_rows(env: dict[str, str], name: str) -> list[tuple[Any, ...]]:
    with psycopg.connect(env["DATABASE_URL"]) as database:
        return database.execute(f"select extract(epoch from time)::float, key, samples, celsius from {name}").fetchall()


def parquet_rows(env: dict[str, str], name: str) -> list[tuple[Any, ...]]:
    login = {key.lower(): env[key] for key in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
    s3, rows = boto3.client("s3", "us-east-1", endpoint_url=env["AWS_ENDPOINT_URL_S3"], **login), []
    for entry in s3.list_objects_v2(Bucket="files", Prefix=f"{name}/").get("Contents", ()):
        if entry["Key"].endswith(".parquet"):
            body = s3.get_object(Bucket="files", Key=entry["Key"])["Body"].read()
            rows += pq.ParquetFile(io.BytesIO(body)).read().to_pylist()
    return [(row["time"].timestamp(), row["key"], row["samples"], row["celsius"]) for row in rows]


def verify(here: Site, env: dict[str, str], acknowledged: set[int], suffix: str) -> None:
    """The topic has every acknowledged message, and both targets match it."""
    end = time.time()

    def has_all_messages() -> bool:
        stored = readings(here, f"readings{suffix}")
        assert not acknowledged - {value for _, key, value in stored if key == "plant/test"}
        return any(at > end and key.startswith("boiler") and value for at, key, value in stored)

    wait_for(has_all_messages, timeout_s=RECOVERY_S)
    end = time.time()
    for rows in (table_rows, parquet_rows):
        wait_for(lambda rows=rows: max(rows(env, f"averages{suffix}"))[0] > end, rows.__name__, timeout_s=RECOVERY_S)
    windows = defaultdict(list)
    for at, key, value in readings(here, f"readings{suffix}"):
        windows[at // WINDOW_S * WINDOW_S, key] += [] if value is None else [value]
    expected = [
        (start, key, len(values), pytest.approx(fmean(values)) if values else None)
        for (start, key), values in sorted(windows.items())
        if start <= end
    ]
    assert {row[1] for row in expected} == {f"boiler{suffix}", "plant/hall", "plant/cellar", "plant/test"}
    for rows in (table_rows, parquet_rows):
        assert sorted(row for row in rows(env, f"averages{suffix}") if row[0] <= end) == expected


def kill(here: Site, *names: str) -> None:
    pids = {name: here.until(name, "ready")["pid"] for name in names}
    for pid in pids.values():
        os.kill(pid, signal.SIGKILL)
    wait_for(
        lambda: all(
            unit["ready"] and unit["pid"] != pids.get(name) for name, unit in here.units().items() if name in pids
        ),
        timeout_s=RECOVERY_S,
    )


@pytest.mark.slow
def test_both_targets_match_the_topic_after_faults() -> None:
    with service_site() as here, background_loop() as (loop, stack):
        shutil.copy(EXAMPLE / "devices.py", here.folder)
        up(here, config := example(free_port()))
        env, relays = environment_of(here, "devices"), []

        def via_relay(url: str) -> str:
            port, password = urlsplit(url).port, urlsplit(url).password
            if password:
                set_secret(here, f"relay{len(relays)}", password).good()
                url = url.replace(password, f"${{secret:relay{len(relays)}}}")
            relays.append(asyncio.run_coroutine_threadsafe(stack.enter_async_context(relay(port)), loop).result())
            return url.replace(f"127.0.0.1:{port}", f"127.0.0.1:{relays[-1].port}")

        set_secret(here, "lake", env["AWS_SECRET_ACCESS_KEY"]).good()
        config["stages"] |= relayed_stages(config["stages"], env, via_relay)
        up(here, config)
        wait_for(lambda: all("subscribed" in here.hw("logs", name).out for name in ("sensors", "sensors2")))
        with publishing(env["MQTT_URL"]) as acknowledged:
            wait_for(lambda: table_rows(env, "averages2") and parquet_rows(env, "averages2"), timeout_s=RECOVERY_S)
            for link in relays:  # the servers still execute requests, but their responses are lost
                loop.call_soon_threadsafe(link.hold, "answers")
            wait_for(lambda: "no valid response" in here.hw("logs", "boiler2").out)
            for link in relays:
                loop.call_soon_threadsafe(link.cut)
                loop.call_soon_threadsafe(link.restore)
            verify(here, env, set(acknowledged), "2")
            kill(here, *config["stages"])
            here.hw("restart", "hub").good()  # a killed Mosquitto loses the messages since its last save
            kill(here, "db", "lake", "devices")
            os.kill(here.pid("broker"), signal.SIGKILL)
            goal = len(acknowledged) + 20
            wait_for(lambda: len(acknowledged) > goal)
        for suffix in ("", "2"):
            verify(here, env, set(acknowledged), suffix)
