"""A platform with a SQL endpoint, an archive of two tanks' readings, a report and a viewer's token."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import psycopg

from support.cli import Site, site
from support.ports import free_port
from support.secret_commands import set_secret
from support.waiting import wait_for

CONFIG = """
zone: Europe/Berlin
sql: {listen: "127.0.0.1:PORT"}
topics:
  readings: {retention: 2d}
  mixed: {}
stages:
  archive: {from: readings, to: "parquet:archive/?every=1s&merge=daily"}
reports:
  levels: {topic: readings, per: day, measures: {highest: {max: level}}}
"""
SECRET = "opensesame"
COLUMNS = "time, key, level, starts, running, mode"


class Endpoint(NamedTuple):
    site: Site
    port: int
    token: str

    @property
    def url(self) -> str:
        return f"postgresql://viewer:{self.token}@127.0.0.1:{self.port}/headworks"

    def connect(self, **options: Any) -> psycopg.Connection[Any]:
        return psycopg.connect(self.url, **{"autocommit": True} | options)


def add_token(here: Site, name: str, *options: str) -> str:
    return here.hw("access", "add", name, "--role", "viewer", "--token", *options).good().out.split()[-1]


def is_listening(url: str) -> bool:
    try:
        psycopg.connect(url).close()
    except psycopg.OperationalError:
        return False
    return True


def _readings() -> Iterator[str]:
    yield COLUMNS.replace(" ", "")
    for minute in range(120):
        for key in ("tank-1", "tank-2"):
            mode = ("auto", "Hand's ü", "")[minute % 3]
            yield f"2026-03-02 {10 + minute // 60}:{minute % 60:02},{key},{minute}.25,{minute},{minute % 2 == 0},{mode}"


@contextmanager
def endpoint() -> Iterator[Endpoint]:
    with site() as here:
        here.write(CONFIG.replace("PORT", str(port := free_port())))
        here.hw("up", str(here.folder), "--wait").good()
        (history := here.root / "history.csv").write_text("\n".join(_readings()) + "\n", encoding="utf-8")
        here.hw("topic", "load", "readings", str(history), "--yes").good()
        set_secret(here, "password", SECRET)
        running = Endpoint(here, port, add_token(here, "grafana"))
        wait_for(lambda: is_listening(running.url))
        yield running
