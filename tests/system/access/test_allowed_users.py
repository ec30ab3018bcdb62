"""A platform that runs as root opens its listeners and files only to the users that its file names."""

import os
import pwd
import sqlite3
import stat
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pytest

from support.cli import Site
from support.other_users import NOBODY, as_nobody
from support.ports import free_port
from support.recipes import IDLE, QUICK, deploy, service_site
from support.waiting import TIMEOUT_S, wait_for

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")

ALLOWED = 54321
UNIT_USER = "daemon"
PLATFORM = """
console:
  listen: 127.0.0.1:{console}
  proxy: {{addresses: 127.0.0.1, allow_users: "{allowed}"}}
services:
  metrics:
    command: [hw, metrics, --listen, "127.0.0.1:{metrics}", --allow-users, "{allowed}"]
    ready: {{http: "http://127.0.0.1:{metrics}/metrics"}}
  schemas:
    command: [hw, schema-registry, --listen, "127.0.0.1:{schemas}", --allow-users, "{allowed}"]
    ready: {{http: "http://127.0.0.1:{schemas}/subjects"}}
tasks:
  private: {{command: [sh, -c, umask], logs: {{file: logs/private.log}}}}
  public: {{command: [sh, -c, umask], logs: {{file: public/public.log}}, umask: "022"}}
stages:
  hook: {{from: "webhook:/in?allow_users={allowed}", listen: {{http: "tcp://127.0.0.1:{hook}"}}, to: readings}}
  table: {{from: readings, to: "sqlite:tables/plant.db?table=rows"}}
  public-table: {{from: readings, to: "sqlite:public/plant.db?table=rows", umask: "022"}}
  archive: {{from: readings, to: "parquet:archive/?every=1s", user: {user}}}
"""
REQUESTS = {
    "hook": ("POST", "/in"),
    "metrics": ("GET", "/metrics"),
    "schemas": ("GET", "/subjects"),
    "console": ("GET", "/api/v1/units"),
}


@pytest.fixture(scope="module")
def ports() -> dict[str, int]:
    return {name: free_port() for name in REQUESTS}


@pytest.fixture(scope="module")
def here(ports: dict[str, int]) -> Iterator[Site]:
    with service_site() as test_site:
        (archive := test_site.folder / "archive").mkdir()
        os.chown(archive, pwd.getpwnam(UNIT_USER).pw_uid, -1)
        test_site.up(PLATFORM.format(allowed=ALLOWED, user=UNIT_USER, **ports))
        wait_for(lambda: request("console", ports), "the console")
        assert request("hook", ports)[0] == 200
        yield test_site


def request(listener: str, ports: dict[str, int]) -> tuple[int, str]:
    method, path = REQUESTS[listener]
    with closing(HTTPConnection("127.0.0.1", ports[listener], timeout=TIMEOUT_S)) as connection:
        connection.request(method, path, b'{"kw": 7}' if method == "POST" else None, {"X-Forwarded-User": "ann"})
        response = connection.getresponse()
        return response.status, response.read().decode()


def modes(*paths: Path) -> set[int]:
    return {stat.S_IMODE(path.stat().st_mode) for path in paths}


def row_count(database: Path) -> int:
    with closing(sqlite3.connect(f"file:{database}?mode=ro", uri=True)) as connection:
        return int(connection.execute("select count(*) from rows").fetchone()[0])


@pytest.mark.parametrize("listener", REQUESTS)
def test_a_listener_admits_only_the_named_users(here: Site, ports: dict[str, int], listener: str) -> None:
    send = partial(request, listener, ports)
    for uid in (0, ALLOWED, pwd.getpwnam(UNIT_USER).pw_uid):
        assert as_nobody(send, uid)[0] == 200
    status, body = as_nobody(send, NOBODY)
    assert status == 403
    assert "the local user nobody is not allowed" in body and "allow_users" in body.replace("-", "_")


def test_logs_and_tables_are_private_unless_the_unit_has_a_umask(here: Site) -> None:
    for task in ("private", "public"):
        here.hw("run", task).good()
    for directory in ("tables", "public"):
        wait_for(partial(row_count, here.folder / directory / "plant.db"), "a row")
    logs, tables, public = (here.folder / name for name in ("logs", "tables", "public"))
    assert modes(logs, tables) == {0o700}
    assert modes(logs / "private.log", *(tables / f"plant.db{suffix}" for suffix in ("", "-wal", "-shm"))) == {0o600}
    assert modes(public) == {0o755} and modes(public / "public.log", public / "plant.db") == {0o644}
    assert wait_for((logs / "private.log").read_text) != "0077\n", "the program's own files are not affected"


@pytest.mark.parametrize(("users", "mode"), [(["daemon"], 0o700), (["daemon", "bin"], 0o755)])
def test_the_data_of_an_app_is_private_unless_several_users_share_it(here: Site, users: list[str], mode: int) -> None:
    app = f"app{len(users)}"
    units = "".join(f"  {user}: {{{IDLE}, {QUICK}, user: {user}}}\n" for user in users)
    deploy(here, app, f"services:\n{units}").good()
    data = here.home / "modules" / app / "data"
    assert (modes(data), data.owner()) == ({mode}, "daemon")


def test_a_correction_by_root_keeps_the_archive_private_to_its_stage(here: Site) -> None:
    archive = here.folder / "archive"
    wait_for(lambda: list(archive.glob("*.parquet")), "a file")
    arguments = ("--from", "2020-01-01", "--set", "kw = kw + 1", "--yes", "--json")
    assert here.hw("topic", "correct", "readings", *arguments).good().json["rewritten_files"]
    written = [path for path in archive.rglob("*") if path.stat().st_size]
    assert modes(*written) == {0o600, 0o700}
    assert {path.owner() for path in written} == {UNIT_USER}
