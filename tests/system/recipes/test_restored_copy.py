"""A restored copy has the ports and passwords of its original, and must not use the original's servers."""

import socket
from pathlib import Path

import pytest
import redis

from headworks.client import Client
from support.cli import Site
from support.ports import free_port
from support.recipes import IDLE, environment_of, service_site
from support.waiting import wait_for

# The server listens only if the file `listen` exists, but the run stays alive and is probed in any case.
SLOW_RECIPE = """
ports: {port: 8000}
service:
  command: [sh, -c, 'until [ -e ${root_dir}/listen ]; do sleep 0.1; done; exec redis-server --port ${port} --save ""']
  user: null
  ready: {exec: [sh, -c, 'test -e ${root_dir}/probe && redis-cli -p ${port} ping'], within: 1h}
  data: {dump: [redis-cli, -p, "${port}", ping], load: [cat]}
"""


def restore_beside(original: Site, copy: Site) -> None:
    original.hw("backup", archive := str(original.root / "backup.tar")).good()
    copy.hw("restore", archive).good()


def start(copy: Site, original: Site) -> None:
    copy.hw("up", str(original.folder), "-d")


def wait_for_status(here: Site, *texts: str) -> None:
    def is_shown() -> bool:
        status = " ".join(here.hw("status").out.split())
        return all(text in status for text in texts)

    wait_for(is_shown, f"the status to show {texts}")


def wait_for_reason(here: Site, unit: str, text: str) -> None:
    wait_for(lambda: text in " ".join(here.hw("why", unit).out.split()), f"{unit} to report `{text}`")


@pytest.mark.slow
def test_a_copy_sends_nothing_to_the_servers_of_its_original() -> None:
    queue_port, db_port = free_port(), free_port()
    base = f"""
engines: {{values: "service:queue"}}
services:
  queue: {{use: redis, vars: {{port: {queue_port}}}, restart: {{backoff_max: 1s}}}}
  db: {{use: postgresql, vars: {{port: {db_port}, shared_buffers: 16MB}}, restart: {{backoff_max: 1s}}}}
  worker: {{command: [sh, -c, "echo started $HEADWORKS_HOME; exec sleep 86400"], ready: spawned, bind: [queue, db]}}
"""
    with service_site() as original, service_site() as copy:
        original.up(base)
        original.hw("values", "set", "level", "7").good()
        restore_beside(original, copy)
        original.up(base.replace('"service:queue"', "embedded") + f"  mailer: {{{IDLE}, bind: [queue]}}\n")
        original.write(base)
        password = (original.home / "secrets/queue.admin.password").read_text().strip()
        with redis.Redis(port=queue_port, password=password) as admin:
            # The original keeps its health check, which sends only AUTH and TIME.
            admin.config_resetstat()
            start(copy, original)
            wait_for_status(copy, f"port {queue_port} is in use by", f"port {db_port} is in use by", str(original.home))
            copy.hw("values", "set", "level", "8").good()
            for unit in ("queue", "db", "worker"):
                refused = copy.hw("exec", unit, "--", "true")
                assert refused.code != 0 and "is in use by" in refused.err
            commands = {name.removeprefix("cmdstat_").partition("|")[0] for name in admin.info("commandstats")}
            assert commands <= {"config", "auth", "time"}
        assert str(copy.home) not in copy.hw("logs", "worker").out
        assert "already exists" not in original.hw("logs", "db").out

        original.hw("stop", "queue").good()
        wait_for_reason(copy, "queue", "a restarting server")
        original.hw("start", "queue").good()
        original.until("queue", "ready")
        with redis.from_url(environment_of(original, "mailer")["REDIS_URL"]) as mailer:
            assert mailer.ping()

        original.hw("down").good()
        with redis.from_url(environment_of(copy, "worker")["REDIS_URL"]) as worker:
            wait_for(lambda: b"[8" in (worker.hget("hw:values", "level") or b""), "the value of the copy")


def test_a_copy_does_not_use_the_broker_or_the_web_server_of_its_original() -> None:
    port = free_port()
    with service_site() as original, service_site() as copy:
        original.up(f"""
topics: {{orders: {{}}}}
stages:
  archive: {{from: orders, to: archived, restart: {{backoff_max: 1s}}}}
services:
  web:
    command: [python, -u, -m, http.server, -b, 127.0.0.1, "{port}"]
    ready: {{http: "http://127.0.0.1:{port}/?home=${{home}}"}}
    uses_topics: false
  producer: {{command: [sh, -c, "echo started $HEADWORKS_HOME; exec sleep 86400"], ready: spawned}}
""")
        restore_beside(original, copy)
        start(copy, original)
        broker_port = Client(original.home).platform()["bootstrap"].rpartition(":")[2]
        wait_for_status(copy, f"port {broker_port} is in use by", str(original.home))
        for unit in ("archive", "producer"):
            wait_for_reason(copy, unit, f"the broker's port {broker_port} is in use")
        assert copy.hw("topic", "ls").code != 0
        assert str(copy.home) not in copy.hw("logs", "producer").out
        wait_for(lambda: "Address already in use" in copy.hw("logs", "web").out, "the web server to fail")
        requests = original.hw("logs", "web").out
        assert str(original.home) in requests and str(copy.home) not in requests

        original.hw("down").good()
        copy.until("archive", "ready")


def test_a_server_that_takes_the_port_after_the_start_is_neither_probed_nor_dumped(tmp_path: Path) -> None:
    with service_site() as here:
        (here.folder / "slow").mkdir()
        (here.folder / "slow/recipe.yaml").write_text(SLOW_RECIPE)
        port = free_port()
        here.write(f"services:\n  slow: {{use: ./slow, vars: {{port: {port}}}}}\n")
        here.hw("up", str(here.folder), "-d").good()
        wait_for(lambda: here.units()["slow"]["pid"], "the run")
        with socket.create_server(("127.0.0.1", port)) as foreign:
            wait_for_reason(here, "slow", f"port {port} is in use by process")
            (here.folder / "probe").touch()
            backup = here.hw("backup", str(tmp_path / "backup.tar"))
            assert backup.code != 0 and f"port {port} is in use" in " ".join((backup.err + backup.out).split())
            foreign.setblocking(False)
            with pytest.raises(BlockingIOError):
                foreign.accept()
        (here.folder / "listen").touch()
        here.until("slow", "ready")
