"""Redis, Valkey and Mosquitto start on damaged files, keep them and report the loss."""

from collections.abc import Callable
from pathlib import Path

import pytest
import redis

from headworks.client import Client
from support.cli import Site
from support.recipes import environment_of, service_site
from support.shipped_recipes import declare
from support.waiting import wait_for

ZEROS = bytes(600)


def data_of(here: Site) -> Path:
    return here.home / "volumes/main/server"


def restart_with(here: Site, pattern: str, change: Callable[[bytes], bytes]) -> bytes:
    """Change a file of the stopped server, and return its new content."""
    here.hw("stop", "server").good()
    (path,) = data_of(here).glob(pattern)
    path.write_bytes(content := change(path.read_bytes()))
    here.hw("start", "server")  # the first attempt may fail
    return content


def assert_incident(here: Site, text: str) -> None:
    wait_for(lambda: any(text in fault["text"] for fault in Client(here.home).platform()["faults"]), "the incident")
    assert here.hw("status").code == 3


def assert_refused(here: Site, message: str) -> None:
    """The second failure follows a search for damage."""
    wait_for(lambda: here.hw("logs", "server").out.count(message) >= 2, "two failed starts")
    assert not (data_of(here) / "damaged").exists()


@pytest.mark.slow
@pytest.mark.parametrize("recipe", ["redis", "valkey"])
def test_redis_sets_corrupt_files_aside_and_refuses_unknown_formats(recipe: str) -> None:
    with service_site() as here:
        here.up(declare(recipe))
        with redis.from_url(environment_of(here, "api")["REDIS_URL"]) as client:
            client.set("order", 1)
            (base,) = data_of(here).glob("appendonlydir/*.base.rdb")
            intact = base.read_bytes()
            restart_with(here, "appendonlydir/*.base.rdb", lambda data: data[:6] + b"999" + data[9:])
            assert_refused(here, "handle RDB format version")
            restart_with(here, "appendonlydir/*.base.rdb", lambda _: intact)

            damaged = restart_with(here, "appendonlydir/*.incr.aof", lambda data: data + ZEROS)
            here.until("server", "ready")
            assert client.get("order") == b"1"
            assert [path.read_bytes() for path in data_of(here).glob("damaged/1/*")] == [damaged]
            assert_incident(here, "set aside in damaged/1; writes after the damaged part are lost")

            for pattern, change in (
                ("appendonlydir/*.base.rdb", lambda _: ZEROS),
                ("appendonlydir/*.base.rdb", lambda data: data[:40]),
                ("appendonlydir/*.manifest", lambda _: ZEROS),
                ("users.acl", lambda _: ZEROS),
            ):
                restart_with(here, pattern, change)
                here.until("server", "ready")
            assert sorted(path.name for path in data_of(here).glob("damaged/*")) == ["2", "3", "4"]
            assert_incident(here, "set aside in damaged/4; all keys are lost")
            here.hw("run", "server-accounts").good()
            assert client.dbsize() == 0


@pytest.mark.slow
def test_mosquitto_sets_corrupt_files_aside_and_refuses_unknown_formats() -> None:
    with service_site() as here:
        here.up(declare("mosquitto"))
        here.hw("service", "exec", "server", "mosquitto_pub", "-r", "-q", "1", "-t", "level", "-m", "7").good()
        intact = restart_with(here, "mosquitto.db", lambda data: data)
        restart_with(here, "mosquitto.db", lambda data: data[:19] + b"\0\0\0\x63" + data[23:])
        assert_refused(here, "format version 99")

        restart_with(here, "mosquitto.db", lambda _: intact + ZEROS)
        here.until("server", "ready")
        assert here.hw("service", "exec", "server", "mosquitto_sub", "-C", "1", "-t", "level").good().out == "7\n"
        assert_incident(here, "set aside in damaged/1; some sessions and messages are lost")

        for content in (b"", intact[:-3], ZEROS):
            restart_with(here, "mosquitto.db", lambda _, content=content: content)  # type: ignore[misc]
            here.until("server", "ready")
        restart_with(here, "passwords", lambda _: ZEROS)
        here.until("server", "ready")
        kept = {path.parent.name: path.read_bytes() for path in data_of(here).glob("damaged/*/mosquitto.db")}
        assert kept == {"2": b"", "3": intact[:-3], "4": ZEROS}
        assert_incident(here, "set aside in damaged/4; all sessions and messages are lost")
