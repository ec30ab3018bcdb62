"""Applying, changing and removing `engines: {values: redis://…}` on a running platform."""

import json

import pytest

from support.cli import site
from support.redis import PASSWORD, redis_server
from support.waiting import wait_for


def test_values_are_shared_as_configured() -> None:
    with site() as here, redis_server() as redis:
        secret = here.home / "secrets/redis"
        secret.parent.mkdir(parents=True)
        secret.touch(0o600)
        secret.write_text(PASSWORD)
        shared = f'engines: {{values: "redis://:${{secret:redis}}@127.0.0.1:{redis.port}/0"}}\n'
        here.up(shared)
        here.hw("values", "set", "level", "1.5").good()
        stored = wait_for(lambda: redis.run("hget", "hw:values", "level"), "the value in Redis")
        assert json.loads(stored)[0] == 1.5
        assert PASSWORD not in here.hw("config", "--json").out
        redis.kill()
        here.hw("values", "set", "level", "1.6").good()
        wait_for(lambda: "cannot use Redis" in here.hw("health", "--json").out, "the problem in `hw health`")
        redis.start()
        wait_for(lambda: "1.6" in redis.run("hget", "hw:values", "level"), "the newer value in Redis")
        here.write("")
        here.hw("apply").good()
        wait_for(lambda: "Redis" not in here.hw("health", "--json").out, "no word of Redis")
        here.hw("values", "set", "level", "1.7").good()
        assert "1.6" in redis.run("hget", "hw:values", "level")


@pytest.mark.parametrize("address", ["redis://:secret@host/0", "redis://host/0?password=secret", "memcached://host"])
def test_invalid_addresses_are_rejected(address: str) -> None:
    with site() as here:
        here.write(f"engines: {{values: '{address}'}}\n")
        done = here.hw("validate")
        assert done.code and (
            "a literal password" in done.err + done.out or "unsupported values engine" in done.err + done.out
        )
