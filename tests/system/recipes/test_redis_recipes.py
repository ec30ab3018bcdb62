"""`use: redis` and `use: valkey` with the real servers."""

import pytest
import redis
from celery import Celery
from celery.contrib.testing.worker import start_worker

from support.machines import power_off
from support.recipes import environment_of, service_site
from support.shipped_recipes import WORKER, assert_confined, back_up, declare, restore
from support.sizes import slow_except
from support.waiting import TIMEOUT_S, wait_for


def assert_celery_works(url: str) -> None:
    with Celery(broker=url, backend=url, set_as_current=False) as app:

        @app.task(shared=False)
        def double(number: int) -> int:
            return 2 * number

        # The worker sets the level of the root logger for all later tests of this process.
        with start_worker(app, loglevel="WARNING", perform_ping_check=False, shutdown_timeout=TIMEOUT_S):
            assert double.delay(21).get(TIMEOUT_S) == 42
            assert app.control.ping(timeout=TIMEOUT_S, limit=1)


@pytest.mark.parametrize("recipe", slow_except(["redis", "valkey"], "valkey"))
def test_redis_serves_bound_clients_and_keeps_its_data(recipe: str) -> None:
    with service_site() as here:
        base = 'engines: {values: "service:server"}\n' + declare(recipe, maxmemory="64mb", config="maxclients 99")
        here.up(base + WORKER)
        assert_confined(here)
        url, worker_url = (environment_of(here, name)["REDIS_URL"] for name in ("api", "worker"))
        with redis.from_url(url) as api, redis.from_url(worker_url) as worker:
            assert (api.info()["maxmemory"], api.info()["maxclients"]) == (64 << 20, 99)
            # Only the wrapper may run: the bare client would connect to the default port.
            script = f"command -v {recipe}-cli | grep -q /runtime/recipes/ && {recipe}-cli config get maxclients"
            assert "99" in here.hw("service", "exec", "server", "sh", "-c", script, before=("env",)).good().out
            assert_celery_works(url)
            here.hw("values", "set", "level", "7").good()
            wait_for(lambda: api.hget("hw:values", "level"), "the shared value")
            with pytest.raises(redis.exceptions.NoPermissionError):
                worker.acl_setuser("other")
            worker.set("saved", b"\0\xff", ex=86400)

            connection = api.client_id()
            here.up(base)
            with pytest.raises(redis.AuthenticationError):
                worker.ping()
            with pytest.raises(redis.AuthenticationError), redis.from_url(f"redis://{url.split('@')[1]}") as anonymous:
                anonymous.ping()
            assert api.client_id() == connection

            back_up(here)
            api.set("unsaved", 1)
            restore(here)
            api.set("later", 2)
            power_off(here)
            here.hw("up", "--wait").good()
            assert api.mget("saved", "unsaved", "later") == [b"\0\xff", None, b"2"]
            assert api.ttl("saved") > 0
        here.hw("stop", "server").good()
        assert "ready to exit" in here.hw("logs", "server").out
