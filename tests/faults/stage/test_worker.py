"""Stages share a worker process, but keep their own runs."""

import json
import os
import signal
import socket
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from headworks.host.placeholder_shell import CRASHES_MAX
from headworks.host.processes import thread_ticks
from headworks.host.stage_workers import THREAD_NAME, TICK_THREAD_NAME, worker_of
from headworks.stage.worker import STAGES_MAX
from headworks.streams.address import bootstrap_of
from support.cli import Site, site
from support.ports import free_port
from support.processes import alive
from support.stages import produce, running_process, values
from support.waiting import TIMEOUT_S, wait_for

PAIR = """
topics: {raw: {}}
stages:
  left: {from: raw, to: left}
  right: {from: raw, to: right, sql: "select n from records where json(n) is not null"}
"""


def worker(here: Site, name: str) -> int:
    """The process that runs the stage, once there is one."""
    return wait_for(lambda: running_process(here.until(name, "ready")["pid"]), f"the worker of {name}")


def assert_copied_once(here: Site, *topics: str) -> None:
    """Add a record, and compare the topics with their source."""
    address = bootstrap_of(str(here.home), "embedded")
    records = values(address, "raw")
    records.append({"n": len(records)})
    produce(address, "raw", records[-1:])
    for topic in topics:
        wait_for(lambda: values(address, topic) == records, f"the records in {topic}")  # noqa: B023


def logs(here: Site, name: str) -> str:
    return here.hw("logs", name).good().out


@pytest.fixture
def pair() -> Iterator[Site]:
    with site() as here:
        here.up(PAIR)
        yield here


def test_stages_stop_and_restart_separately_and_leave_nothing_open(pair: Site) -> None:
    process, right = psutil.Process(worker(pair, "left")), pair.units()["right"]["pid"]
    assert worker(pair, "right") == process.pid
    assert b"HEADWORKS_TOKEN" not in Path(f"/proc/{process.pid}/environ").read_bytes()
    assert_copied_once(pair, "left", "right")
    pair.hw("stop", "left").good()
    wait_for(lambda: thread_ticks(process.pid).keys() == {process.name(), TICK_THREAD_NAME, f"{THREAD_NAME}{right}"})
    open_files = process.num_fds() + 1  # the connection for reports is opened on demand
    pair.hw("start", "left").good()
    for _ in range(3):
        pair.hw("restart", "left").good()
        assert_copied_once(pair, "left", "right")
    pair.hw("stop", "left").good()
    wait_for(lambda: process.num_fds() <= open_files, "the files of the stopped runs to be closed")
    assert (pair.units()["right"]["pid"], worker(pair, "right")) == (right, process.pid)
    pair.hw("stop", "right").good()
    wait_for(lambda: not alive(process.pid), "the exit of the empty worker")


def test_only_the_first_stage_of_a_worker_starts_an_interpreter() -> None:
    with site() as here:
        starts = here.folder / "starts"
        note_start = f"import sys\nwith open({str(starts)!r}, 'a') as file:\n    print(sys.orig_argv[-1], file=file)\n"
        (here.folder / "sitecustomize.py").write_text(note_start)
        names = [f"s{number}" for number in range(6)]
        stage = "  {0}: {{from: raw, to: {0}, env: {{PYTHONPATH: {1}}}}}\n"
        here.up("topics: {raw: {}}\nstages:\n" + "".join(stage.format(name, here.folder) for name in names))
        (first,) = {worker(here, name) for name in names}
        assert starts.read_text().split() == ["headworks.stage", "headworks.stage.worker"]
        pids = [unit["pid"] for unit in here.units().values()]
        os.kill(first, signal.SIGKILL)
        assert_copied_once(here, *names)
        assert [unit["pid"] for unit in here.units().values()] == pids
        assert len(starts.read_text().split()) <= 5  # the first stage again, one that brings a door, and the worker
        for name in names:
            wait_for(lambda name=name: logs(here, name).count("the shared worker was killed") == 1)
        here.hw("restart", *names[:2]).good()
        assert len({worker(here, name) for name in names}) == 1
        assert_copied_once(here, *names)


def test_logs_and_memory_belong_to_each_stage(pair: Site) -> None:
    produce(bootstrap_of(str(pair.home), "embedded"), "raw", [{"n": "{"}])
    wait_for(lambda: "dead-lettered record 0" in logs(pair, "right"))
    wait_for(lambda: "dead-lettered" in pair.units()["right"]["backlog"])
    assert "dead-lettered" not in logs(pair, "left") + pair.units()["left"]["backlog"]
    process = psutil.Process(worker(pair, "left"))

    def shown_bytes() -> int:
        return sum(unit["rss_bytes"] or 0 for unit in pair.hw("ps", "--json").good().json["units"])

    wait_for(lambda: shown_bytes() == pytest.approx(process.memory_info().rss, rel=0.1), "the worker's memory")


def test_a_killed_stage_cannot_keep_running_in_the_worker(pair: Site) -> None:
    """The worker is suspended, so only the kernel can end it."""
    pair.write(PAIR + f'  hook: {{from: "webhook:/", to: raw, listen: {{http: "tcp://127.0.0.1:{free_port()}"}}}}\n')
    pair.hw("apply").good()
    live = worker(pair, "hook")
    first, left, right = worker(pair, "right"), pair.units()["left"]["pid"], pair.units()["right"]["pid"]
    assert worker(pair, "left") == first
    os.kill(first, signal.SIGSTOP)
    try:
        os.kill(left, signal.SIGKILL)
        wait_for(lambda: not alive(first), "the end of the worker")
    finally:
        if alive(first):
            os.kill(first, signal.SIGKILL)
    assert_copied_once(pair, "left", "right")
    assert pair.units()["right"]["pid"] == right and pair.units()["left"]["pid"] != left
    assert worker(pair, "hook") == live


@pytest.mark.slow
def test_stages_outlive_their_worker_and_separate_if_it_keeps_crashing(pair: Site) -> None:
    def fallbacks() -> list[dict]:
        conditions = pair.hw("status", "--json").json.get("conditions", ())
        return [condition for condition in conditions if condition["id"] == "stage-worker"]

    pids = {name: unit["pid"] for name, unit in pair.units().items()}
    for number in (signal.SIGTERM, *[signal.SIGKILL] * CRASHES_MAX):
        pid = worker(pair, "left")
        assert worker(pair, "right") == pid
        os.kill(pid, number)
        wait_for(lambda: not alive(pid))  # noqa: B023
        assert_copied_once(pair, "left", "right")
    assert {name: unit["pid"] for name, unit in pair.units().items()} == pids
    assert not any(map(worker_of, pids.values()))
    wait_for(lambda: "running in its own process: the shared worker has crashed" in logs(pair, "left"))
    wait_for(lambda: [c["affects"] for c in fallbacks()] == [["main/left", "main/right"]])
    assert fallbacks()[0]["command"] == "hw restart left right"
    status = pair.hw("status").good().out
    assert "`hw restart left`" in status and "hw why left" in status
    pair.hw("restart", "left", "right").good()
    wait_for(lambda: not fallbacks())
    assert worker(pair, "left") == worker(pair, "right")


@pytest.mark.slow
def test_a_stuck_stage_is_stopped_with_the_worker(pair: Site) -> None:
    endless = "with recursive c(i) as (select 1 union all select i from c) select count(*) from c"
    with closing(sqlite3.connect(pair.folder / "slow.db")) as database:
        database.executescript(f"create table t (n); create trigger slow after insert on t begin {endless}; end")
    pair.write(PAIR + '  stuck: {from: raw, to: "sqlite:slow.db?table=t", stop: {grace: 60s}}\n')
    pair.hw("apply").good()
    first, left = worker(pair, "stuck"), pair.units()["left"]["pid"]
    assert_copied_once(pair, "left")
    cpu_s = psutil.Process(first).cpu_times().user
    wait_for(lambda: psutil.Process(first).cpu_times().user > cpu_s + 0.5, "the endless trigger")
    assert_copied_once(pair, "left", "right")
    pair.hw("stop", "stuck").good()
    wait_for(lambda: not alive(first), "the end of the worker")
    assert_copied_once(pair, "left", "right")
    assert pair.units()["left"]["pid"] == left
    assert "the shared worker was restarted because stuck did not stop" in logs(pair, "left")
    assert "stuck did not stop" in logs(pair, "stuck")


@pytest.mark.slow
def test_a_stage_that_blocks_the_interpreter_restarts_the_worker(pair: Site) -> None:
    port, schema = free_port(), {"type": "object", "properties": {"name": {"type": "string", "pattern": "^(a+)+$"}}}
    (pair.folder / "schema.json").write_text(json.dumps(schema))
    hook = f'  hook: {{from: "webhook:/", to: names, listen: {{http: "tcp://127.0.0.1:{port}"}}}}\n'
    pair.write(PAIR.replace("raw: {}", "raw: {}, names: {schema: schema.json}") + hook)
    pair.hw("apply").good()
    first, body = worker(pair, "hook"), b'{"name": "%s!"}' % (b"a" * 60)
    with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as connection:
        connection.sendall(b"POST / HTTP/1.1\r\nHost: test\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        wait_for(lambda: not alive(first), "the end of the worker")
    assert_copied_once(pair, "left", "right")


@pytest.mark.slow
def test_parquet_needs_none_of_the_cloud_libraries(pair: Site) -> None:
    pair.write(PAIR + '  archive: {from: raw, to: "parquet:archive/?every=1s"}\n')
    pair.hw("apply").good()
    assert_copied_once(pair, "left")
    wait_for(lambda: list((pair.folder / "archive").glob("[!.]*.parquet")), "the Parquet file")
    libraries = Path(f"/proc/{worker(pair, 'archive')}/maps").read_text()
    assert "libparquet" in libraries and "_s3fs" not in libraries


@pytest.mark.slow
def test_only_stages_with_the_same_process_settings_share_a_worker() -> None:
    port = free_port()
    separate = {"asked": "own_process: true", "program": "command: [cat]", "limited": "limits: {nofile: 500}"}
    stages = "".join(f"  {name}: {{from: raw, to: {name}, {setting}}}\n" for name, setting in separate.items())
    with site() as here:
        here.up(f"""{PAIR}{stages}
  private: {{from: raw, to: private, env: {{PGPASSWORD: of-one-stage}}}}
  hook: {{from: "webhook:/", to: posted, listen: {{http: "tcp://127.0.0.1:{port}"}}}}
""")
        assert not any(worker_of(here.units()[name]["pid"]) for name in separate)
        shared = worker(here, "left")
        live = worker(here, "hook")
        assert len({shared, live, worker(here, "private")}) == 3
        assert "PGPASSWORD" not in psutil.Process(shared).environ()
        assert_copied_once(here, "left", "private", *separate)
        os.kill(live, signal.SIGKILL)
        wait_for(lambda: not alive(live))
        with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as connection:
            connection.sendall(b"POST / HTTP/1.1\r\nHost: test\r\nContent-Length: 2\r\n\r\n{}")
            assert connection.recv(100).startswith(b"HTTP/1.1 200")


def test_a_stage_that_fails_to_start_does_not_affect_the_others(pair: Site) -> None:
    first, query = worker(pair, "left"), pair.folder / "query.sql"
    query.write_text("select n from records")
    pair.write(PAIR + f'  broken: {{from: raw, to: out, sql: "${{file:{query}}}", restart: never}}\n')
    pair.hw("apply").good()
    assert worker(pair, "broken") == first
    query.write_text("selec")
    pair.hw("restart", "broken")
    pair.until("broken", "failed")
    assert "cannot use the query" in logs(pair, "broken") and worker(pair, "left") == first


@pytest.mark.slow
def test_a_further_stage_takes_less_than_a_megabyte(pair: Site) -> None:
    def private_bytes() -> int:
        workers = {worker(pair, name) for name in pair.units()}
        pids = [*workers, *(unit["pid"] for unit in pair.units().values())]
        return sum(psutil.Process(pid).memory_full_info().uss for pid in pids)

    def add_stages(count: int) -> None:
        stages = {f"s{n}": {"from": "raw", "to": f"s{n}", "sql": "select n from records"} for n in range(count)}
        pair.write(PAIR + "".join(f"  {name}: {json.dumps(stage)}\n" for name, stage in stages.items()))
        pair.hw("apply").good()
        assert_copied_once(pair, *stages)

    assert_copied_once(pair, "left", "right")
    before_bytes = private_bytes()
    add_stages(STAGES_MAX - 2)
    assert (private_bytes() - before_bytes) / (STAGES_MAX - 2) < 1e6
    add_stages(STAGES_MAX - 1)
    assert len({worker(pair, name) for name in pair.units()}) == 2
