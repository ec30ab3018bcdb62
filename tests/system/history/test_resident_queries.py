"""While the console runs, `hw query` and `hw report` run in its resident process, with the same results."""

import os
import signal
import socket
import subprocess
from contextlib import suppress

import psutil
import pytest

from headworks.cli.resident import __main__ as resident
from headworks.native import connections
from support.cli import site
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

PLATFORM = """
zone: Europe/Berlin
console: {listen: "127.0.0.1:%d"}
topics: {readings: {}}
stages: {archive: {from: readings, to: "parquet:archive/"}}
reports: {warmth: {topic: readings, hold: 1d, measures: {readings: {count: celsius}}}}
"""
AS_UNIT = {"HEADWORKS_UNIT": "main/task"}  # which runs its queries itself
ENDLESS = "select count(*) from range(1000000000000) where hash(range) = 1"


@pytest.fixture(scope="module")
def plant():
    with site() as here:
        here.up(PLATFORM % free_port())
        here.hw("topic", "produce", "readings", '{"room":"Küche","celsius":4}', '{"room":"=A1","celsius":5.5}').good()
        (here.folder / "limits.csv").write_text("room,top\nKüche,3\n")
        wait_for(lambda: list(here.home.glob("runtime/console/queries-*.sock")))
        yield here


def processes(plant):
    """The resident process, followed by its forks."""
    children = psutil.Process(plant.pid("boot")).children(recursive=True)
    found = []
    for child in children:
        with suppress(psutil.Error):
            found += [child] * ("headworks.cli.resident" in child.cmdline())
    return sorted(found, key=lambda process: process.ppid() in {other.pid for other in found})


def start(plant, *words, **variables):
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    return subprocess.Popen([*plant.program, *words], env=plant.environment(**variables), cwd=plant.folder, **pipes)


def has_open_database(process):
    return process.num_threads() > 2


def test_the_caller_does_not_import_duckdb(plant):
    done = plant.hw("query", "select 1 as one", env={"PYTHONPROFILEIMPORTTIME": "1"}).good()
    assert done.out == "one\n1\n"
    assert "headworks.cli.resident.caller" in done.err
    assert "duckdb" not in done.err and "pyarrow" not in done.err


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("query", "select room, celsius, time from readings", "--csv"), 0),
        (("query", "from readings join read_csv('limits.csv') using (room)", "--json", "--from", "1h"), 0),
        (("query", "select nothing from readings", "--json"), 1),
        (("report", "warmth", "--from", "2026-03-01", "--until", "2026-03-03"), 0),
    ],
)
def test_results_and_errors_are_the_same(plant, words, code):
    done = plant.hw(*words)
    assert done == plant.hw(*words, env=AS_UNIT)
    assert bool(done.code) == bool(code), done


def test_a_file_has_the_callers_directory_and_umask(plant):
    words = "report", "warmth", "--last", "day", "--file", "day.csv"
    plant.hw(*words, before=("sh", "-c", 'umask 027; exec "$@"', "sh")).good()
    assert (plant.folder / "day.csv").stat().st_mode & 0o777 == 0o640


def test_a_query_reads_the_callers_other_descriptors(plant):
    shell = "sh", "-c", 'exec "$@" 7<limits.csv', "sh"
    assert plant.hw("query", "select top from read_csv('/dev/fd/7')", before=shell).good().out == "top\n3\n"


@pytest.mark.parametrize(("number", "status"), [(signal.SIGTERM, 143), (signal.SIGINT, 130)])
def test_a_signal_ends_a_query_without_a_traceback(plant, tmp_path, number, status):
    with start(plant, "query", ENDLESS, TMPDIR=str(tmp_path), **AS_UNIT) as caller:
        wait_for(lambda: os.listdir(tmp_path) and sum(psutil.Process(caller.pid).cpu_times()[:2]) > 3)
        caller.send_signal(number)
        assert caller.communicate(timeout=TIMEOUT_S)[1].strip() == b""
    assert caller.returncode == status


def test_a_query_ends_with_its_caller_and_removes_its_files(plant, tmp_path):
    wait_for(lambda: len(processes(plant)) < 2)
    with start(plant, "query", ENDLESS, TMPDIR=str(tmp_path)) as caller:
        wait_for(lambda: os.listdir(tmp_path) and has_open_database(processes(plant)[1]))
        caller.kill()
        assert caller.communicate(timeout=TIMEOUT_S) == (b"", b"")
    wait_for(lambda: len(processes(plant)) == 1)
    assert not os.listdir(tmp_path)


def test_the_caller_takes_over_from_a_killed_process(plant, tmp_path):
    (file := tmp_path / "file").touch()  # the query is endless while this is empty
    sql = f"select count(*) as size from read_blob('{file}'), range(if(size > 0, size, 1000000000000000))"
    wait_for(lambda: len(processes(plant)) < 2)
    with start(plant, "query", sql) as caller:
        wait_for(lambda: has_open_database(processes(plant)[1]))
        for process in (stopped := processes(plant)):
            process.suspend()
        file.write_text("abc")
        for process in stopped:
            process.kill()
        assert caller.communicate(timeout=TIMEOUT_S) == (b"size\n3\n", b"")


def test_a_result_that_was_cut_off_is_an_error(plant):
    with start(plant, "query", "from range(100000)", "--csv") as caller:
        assert caller.stdout.readline() == b"range\r\n"
        for process in processes(plant):
            process.send_signal(signal.SIGTERM)
        _, error = caller.communicate(timeout=TIMEOUT_S)
    assert caller.returncode == 69 and b"cannot print the whole result" in error


def test_the_process_exits_when_idle(tmp_path, monkeypatch):
    monkeypatch.setattr(resident, "IDLE_S", 0.01)
    with connections.listen(str(tmp_path / "socket")) as listener:
        resident.serve(listener, tmp_path)
        assert listener.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN), "the console keeps listening"
