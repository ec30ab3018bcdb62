"""`use: mosquitto` with the real broker."""

import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion

from headworks.config.recipes.recipe import SHIPPED
from support import conda
from support.cli import Site
from support.ports import free_port
from support.recipes import environment_of, service_site
from support.shipped_recipes import WORKER, assert_confined, back_up, declare, restore
from support.waiting import TIMEOUT_S, wait_for


def poll(client: Client, condition: Callable[[], object]) -> None:
    wait_for(lambda: (client.loop(0.1), condition())[1], "a response from the broker")


@contextmanager
def connect(url: str, session: str = "") -> Iterator[Client]:
    """A client whose user data is the list of received payloads."""
    address, results = urlsplit(url), []
    client = Client(CallbackAPIVersion.VERSION2, session, clean_session=not session, userdata=[])
    client.username_pw_set(address.username, address.password)
    client.on_connect = lambda _client, _data, _flags, reason, _properties: results.append(reason)
    client.on_message = lambda _, payloads, message: payloads.append(message.payload)
    client.connect(address.hostname, address.port)
    try:
        poll(client, lambda: results)
        if results[0].is_failure:
            raise PermissionError(str(results[0]))
        yield client
    finally:
        client.disconnect()


def publish(client: Client, topic: str, payload: str, *, retain: bool = False) -> None:
    poll(client, client.publish(topic, payload, qos=1, retain=retain).is_published)


def possible_losses(here: Site) -> list[tuple[float, float]]:
    """The time ranges that the incidents state."""
    texts = "\n".join(condition["text"] for condition in here.hw("status", "--json").json["conditions"])
    ranges = re.findall(r"acknowledged between (\S+ \S+) \S+ and (\S+ \S+) \S+ may be lost", texts)
    return [
        (datetime.fromisoformat(start).timestamp(), datetime.fromisoformat(end).timestamp()) for start, end in ranges
    ]


def kill_broker(here: Site, how: int) -> None:
    """Returns when the next run is ready."""
    pid = here.until("server", "ready")["pid"]
    os.kill(int((here.home / "volumes/main/server/mosquitto.pid").read_text()), how)
    wait_for(lambda: here.units()["server"]["pid"] not in (None, pid), "a new broker", timeout_s=TIMEOUT_S + 90)
    here.until("server", "ready")


def test_an_unclean_end_is_an_incident_with_a_time_range() -> None:
    with service_site() as here:
        here.up(declare("mosquitto"))
        url = environment_of(here, "api")["MQTT_URL"]
        here.hw("restart", "server").good()
        assert possible_losses(here) == []

        moments = []
        for _ in range(2):
            with connect(url) as api:
                publish(api, "state", "unsaved", retain=True)
            moments.append(int(time.time()))
            wait_for(lambda: int(time.time()) > moments[-1], "the next second")
            kill_broker(here, signal.SIGKILL)
        wait_for(lambda: len(possible_losses(here)) == 2, "an incident for each crash")
        for (start, end), published_at in zip(sorted(possible_losses(here)), moments, strict=True):
            assert start <= published_at <= end
        here.hw("topic", "ack", "server").good()
        here.hw("restart", "server").good()
        here.hw("status").good()


@pytest.mark.slow
@pytest.mark.parametrize("env", [{}, {"EXTRA_ACCOUNTS": "pump secret", "ACCOUNT_TOPICS": "pump a/#"}])
def test_failed_saves_are_incidents_and_failed_starts_are_not(env: dict[str, str]) -> None:
    with service_site() as here:
        here.write(declare("mosquitto", env, config="no_such_option 1"))
        here.hw("up", str(here.folder), "-d")
        wait_for(lambda: here.hw("logs", "server").out.count("no_such_option") >= 2, "two failed starts")
        here.up(declare("mosquitto", env, autosave_interval=1))
        here.until("api", "ready")
        assert possible_losses(here) == []

        obstacle = here.home / "volumes/main/server/mosquitto.db.new"
        wait_for(lambda: obstacle.mkdir() is None, "a pause between two saves")
        wait_for(lambda: "cannot save them" in here.hw("status").out, "the failed save")
        here.hw("stop", "server").good()
        obstacle.rmdir()
        here.hw("start", "server").good()
        wait_for(lambda: "ended without saving" in here.hw("status").out, "the failed last save")
        assert len(possible_losses(here)) == 1


@pytest.mark.slow
def test_a_waiting_queue_is_saved_without_waiting_for_the_interval() -> None:
    with service_site() as here:
        here.up(declare("mosquitto", autosave_interval=3600))
        url, database = environment_of(here, "api")["MQTT_URL"], here.home / "volumes/main/server/mosquitto.db"
        with connect(url, "reader") as api:
            api.subscribe("orders", qos=1)
            publish(api, "state", "retained", retain=True)
        with connect(url) as api:
            publish(api, "orders", "queued")
        wait_for(lambda: database.exists() and b"queued" in database.read_bytes(), "the save")
        kill_broker(here, signal.SIGKILL)
        with connect(url, "reader") as api:
            poll(api, lambda: b"queued" in api.user_data_get())


@pytest.mark.slow
def test_a_frozen_broker_is_replaced_and_keeps_its_messages() -> None:
    with service_site() as here:
        here.up(declare("mosquitto"))
        with connect(environment_of(here, "api")["MQTT_URL"]) as api:
            publish(api, "level", "7", retain=True)
        kill_broker(here, signal.SIGSTOP)
        assert "failed its health check" in here.hw("events").out
        assert here.hw("service", "exec", "server", "mosquitto_sub", "-C", "1", "-t", "level").good().out == "7\n"
        assert possible_losses(here) == []


def test_mosquitto_supports_accounts_retained_messages_and_sessions() -> None:
    with service_site() as here:
        env = {"EXTRA_ACCOUNTS": "sensor device-password", "ACCOUNT_TOPICS": "sensor #"}
        base = declare("mosquitto", env, autosave_interval=3600)
        here.up(base + WORKER)
        assert_confined(here)
        url, worker_url = (environment_of(here, name)["MQTT_URL"] for name in ("api", "worker"))
        address = url.partition("@")[2]
        with connect(url, "reader") as api, connect(worker_url) as worker:
            api.subscribe("orders", qos=1)
            here.up(base)
            poll(worker, lambda: not worker.is_connected())
            publish(api, "state", "retained", retain=True)
        for rejected in (worker_url, f"mqtt://{address}"):
            with pytest.raises(PermissionError, match="Not authorized"), connect(rejected):
                pass

        with connect(f"mqtt://sensor:device-password@{address}") as sensor:
            publish(sensor, "orders", "before the backup")
            back_up(here)
            publish(sensor, "orders", "after the backup")
        (here.home / "volumes/main/server/mosquitto.db.new").mkdir()
        assert "could not save" in here.hw("backup", str(here.root / "stale.tar.gz")).err
        restore(here)
        with connect(url) as api:
            publish(api, "orders", "before the restart")
        here.hw("restart", "server").good()
        with connect(url, "reader") as api:
            api.subscribe("state")
            poll(api, lambda: b"retained" in api.user_data_get())
            assert api.user_data_get() == [b"before the backup", b"before the restart", b"retained"]


@pytest.mark.slow
def test_reloads_do_not_crash_a_broker_with_an_offline_stage() -> None:
    with service_site() as here:
        poison_freed_memory = {"GLIBC_TUNABLES": "glibc.malloc.tcache_count=0:glibc.malloc.perturb=165"}
        base = declare("mosquitto", poison_freed_memory, config="sys_interval 1")
        base += 'stages:\n  %s from: "service:server/plant/#", to: raw}\n'
        here.up(base % "first: {")
        url = environment_of(here, "api")["MQTT_URL"]
        wait_for(lambda: "subscribed" in here.hw("logs", "first").out, "the subscription")
        pid = here.units()["server"]["pid"]
        here.hw("stop", "first").good()
        with connect(url) as api:
            publish(api, "plant/a", "queued")
        here.up(base % "second: {formerly: first,")
        wait_for(lambda: "queued" in here.hw("topic", "tail", "raw", "--raw").out, "the queued message")
        with connect(url) as api:  # sessions expire once a second; the first uptime is a retained message
            api.subscribe("$SYS/broker/uptime")
            poll(api, lambda: len(api.user_data_get()) > 2 or not api.is_connected())
            assert api.is_connected(), "the broker crashed"
        assert here.units()["server"]["pid"] == pid

        passwords = here.home / "volumes/main/server/passwords"
        before = passwords.read_bytes()
        here.hw("run", "server-accounts").good()
        assert passwords.read_bytes() == before, "unchanged accounts were reloaded"


@pytest.mark.slow
def test_mosquitto_handles_restricted_devices_qos_0_and_oversized_messages() -> None:
    with service_site() as here:
        env = {"EXTRA_ACCOUNTS": "pump secret", "ACCOUNT_TOPICS": "pump write tele/pump/#\npump read cmnd/pump\n"}
        base = declare("mosquitto", env, max_packet_size=1000)
        here.up(base)
        url = environment_of(here, "api")["MQTT_URL"]
        pump_url = f"mqtt://pump:secret@{url.partition('@')[2]}"
        with connect(url, "reader") as api:
            api.subscribe("tele/#", qos=1)
            publish(api, "cmnd/other", "forbidden", retain=True)
            publish(api, "cmnd/pump", "on", retain=True)
        here.hw("restart", "server").good()
        here.up(base + WORKER)  # changes the accounts while the restored session is offline
        broker = (pid_file := here.home / "volumes/main/server/mosquitto.pid").read_text()
        here.hw("reload", "server").good()
        wait_for(lambda: pid_file.read_text() not in ("", broker), "a new broker")
        wait_for(lambda: socket.create_connection(("127.0.0.1", urlsplit(url).port)), "its listener").close()
        with connect(pump_url) as pump:
            pump.subscribe([("cmnd/other", 0), ("cmnd/pump", 0)])
            pump.publish("tele/pump/a", "QoS 0")
            publish(pump, "tele/other", "forbidden")
            publish(pump, "tele/pump/a", "QoS 1")
            assert pump.user_data_get() == [b"on"]
            pump.publish("tele/pump/a", bytes(1000))
            poll(pump, lambda: not pump.is_connected())
        with connect(url, "reader") as api:
            publish(api, "tele/end", "end")
            poll(api, lambda: b"end" in api.user_data_get())
            assert api.user_data_get() == [b"QoS 0", b"QoS 1", b"end"]
        wait_for(lambda: "oversize packet" in here.hw("status").out, "the incident")
        assert "New connection" not in here.hw("logs", "server").out


@pytest.mark.parametrize(
    ("command", "env", "message"),
    [
        ("accounts", {"EXTRA_ACCOUNTS": "pump correct horse"}, "cannot create the account pump"),
        ("accounts", {"EXTRA_ACCOUNTS": "pump:horse"}, "cannot create the account pump"),
        ("accounts", {"EXTRA_ACCOUNTS": "horse"}, "write USERNAME PASSWORD"),
        ("run", {"EXTRA_ACCOUNTS": "pump horse"}, "the account pump has no topics"),
        ("run", {"ADMIN_PASSWORD": "correct:horse"}, "cannot use the admin password"),
        ("run", {"EXTRA_ACCOUNTS": "pump horse", "ACCOUNT_TOPICS": "pmup a/#"}, "cannot restrict pmup"),
    ],
)
def test_invalid_accounts_are_rejected(tmp_path: Path, command: str, env: dict[str, str], message: str) -> None:
    path = f"{conda.installed('mosquitto=2')}:{os.defpath}"
    defaults = {"PATH": path, "DATA_DIR": str(tmp_path), "PORT": str(free_port()), "ADMIN_PASSWORD": "a"}
    defaults |= dict.fromkeys(("ACCOUNTS", "EXTRA_ACCOUNTS", "ACCOUNT_TOPICS", "CONFIG"), "")
    script = ["sh", SHIPPED / "mosquitto/server.sh", command]
    done = subprocess.run(script, env=defaults | env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode and message in done.stderr and "horse" not in done.stderr
