"""Redis on a real platform: the example with the provisioned server, and a chain of stages under kills."""

import json
import os
import random
import signal
from importlib.resources import files

import pytest

from support.cli import Site, site
from support.modbus import modbus_server
from support.ports import free_port
from support.postgresql import NO_SYNC, postgresql
from support.recipes import service_site
from support.redis import PASSWORD, Server, redis_server
from support.secret_commands import set_secret
from support.waiting import wait_for

CHAIN = """
stages:
  meter:
    from: modbus://127.0.0.1:{modbus}/1?every=20ms&order=CDAB
    fields: {{volts: holding 0 float32}}
    to: readings?every=100ms
  buffer:
    from: readings
    to: {redis}?stream=plant&maxlen=100000
    own_process: true
  store:
    from: {redis}?stream=plant
    to: {postgresql}?table=readings
    own_process: true
"""


def values_in(here, topic):
    return list(map(json.loads, here.hw("topic", "tail", topic, "--raw", "-n", "100000").out.splitlines()))


def test_the_example_uses_the_provisioned_server():
    text = (files("headworks.connectors") / "redis/example.yaml").read_text()
    with service_site() as here:

        def redis_cli(*words):
            return here.hw("service", "exec", "cache", "--", "redis-cli", *words).good().out

        here.write("").write_text(text.replace("{use: redis}", f"{{use: redis, vars: {{port: {free_port()}}}}}"))
        here.hw("up", str(here.folder), "--wait").good()
        redis_cli("xadd", "plant", "*", "id", "1", "level", "1.5")
        redis_cli("hset", "tank:1", "level", "2.5", "pump", "1")
        wait_for(lambda: "level\n1.5\n" in redis_cli("xrange", "copies", "-", "+"))
        wait_for(lambda: {"level": 2.5, "pump": True, "quality": "good"} in values_in(here, "tanks"))
        assert values_in(here, "readings") == [{"id": 1, "level": 1.5}]
        wait_for(lambda: "Redis has no field of tank:2" in here.hw("status").out)


def url_with_secret(here: Site, redis: Server) -> str:
    set_secret(here, "redis", PASSWORD).good()
    return redis.url.replace(PASSWORD, "${secret:redis}")


@pytest.mark.slow
def test_a_window_over_a_stream_survives_a_restart_and_a_flush():
    with redis_server() as redis, site() as here:
        query = "select count(*) as entries from records"
        url = url_with_secret(here, redis)
        here.up(f'stages:\n  count: {{from: "{url}?stream=a:b", window: 1s, late: 2s, sql: "{query}", to: sums}}')
        for total in (50, 100):
            redis.run_all(["flushall", *["xadd a:b * n 1"] * 50])
            here.hw("restart", "count").good()
            wait_for(lambda total=total: sum(value["entries"] for value in values_in(here, "sums")) == total)
        assert "entries" in here.hw("stage", "try", "count").good().out


@pytest.mark.slow
def test_a_chain_through_redis_is_exact_under_kills_and_reports_a_flush():
    with (
        modbus_server(port := free_port()),
        redis_server("--appendfsync", "always") as redis,
        postgresql(NO_SYNC) as database,
        site() as here,
    ):
        url = database.url("plant")
        here.up(CHAIN.format(modbus=port, redis=url_with_secret(here, redis), postgresql=url))

        def rows():
            exists = database.ask("select to_regclass('readings')", "plant")
            return int(database.ask("select count(*) from readings", "plant")) if exists else 0

        def await_progress():
            before = int(redis.run("xlen", "plant"))
            wait_for(lambda: rows() > before)

        for victim in random.sample(["buffer", "store", "redis"] * 2, 6):
            await_progress()
            if victim == "redis":
                redis.kill()
                redis.start("--appendfsync", "always")
            else:
                os.kill(here.until(victim, "ready")["pid"], signal.SIGKILL)
        await_progress()
        here.hw("stop", "meter").good()
        count = len(values_in(here, "readings"))
        wait_for(lambda: rows() >= count)
        assert rows() == int(redis.run("xlen", "plant")) == count
        times = here.hw("query", "select count(distinct time) from readings", "--csv").good().out.split()[-1]
        assert database.ask("select count(distinct time), min(volts) from readings", "plant") == f"{times}|230.1"
        assert "may be lost" not in here.hw("status").out

        here.hw("stage", "replay", "store", "--from", "earliest", "--yes").good()
        wait_for(lambda: rows() == 2 * count)
        redis.run("flushall")
        wait_for(lambda: "deleted, evicted or rolled back" in here.hw("status").out)
        wait_for(lambda: "the target has no position" in here.hw("status").out)
