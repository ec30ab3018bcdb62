"""Fetches the servers and clients of the gate and the shards into build/, so that no test waits for a download.

Run as `python -m support.downloads`. A program that is missing here is fetched by the first test that uses it.
"""

import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from support import (
    accessibility,
    apache,
    conda,
    cpppo_server,
    foreign_clients,
    javascript,
    libmodbus_server,
    node_bacnet,
    node_opcua,
    snap7_server,
    zookeeper,
)
from support.debian_programs import unpacked
from support.shipped_recipes import service_of

DEBIAN = (
    ("nginx",),
    ("libnginx-mod-stream",),
    ("etcd-server", "etcd-client"),
    ("influxdb",),
    ("libfaketime",),
    ("openssh-server", "libwrap0"),
    ("pgbouncer", "libc-ares2"),
    ("prometheus",),
    ("shellcheck",),
    ("victoria-metrics",),
    zookeeper.PACKAGES,
)
RECIPES = "postgresql", "mosquitto", "prometheus", "s3", "valkey"
CONDA = "etcd", "lz4-c=1", "python=3.9"
# Sources are independent of each other, but each has a lock that serialises its downloads.
SOURCES = {
    "Debian": [*(partial(unpacked, *packages) for packages in DEBIAN), libmodbus_server.fetch],
    "conda-forge": [
        *(partial(service_of, recipe) for recipe in RECIPES),
        *(partial(conda.channel, package) for package in CONDA),
        partial(conda.jars, "kafka"),
    ],
    "Maven Central": [apache.why_not, foreign_clients.fetch_pgjdbc],
    "PyPI": [cpppo_server.fetch, snap7_server.fetch],
    "npm": [
        accessibility.axe_core,
        foreign_clients.fetch_kafkajs,
        foreign_clients.fetch_node_postgres,
        node_bacnet.fetch,
        node_opcua.fetch,
        *(partial(javascript.tool, name) for name in javascript.TOOLS),
    ],
}


def fetch(source: str, downloads: list[Callable[[], object]]) -> None:
    """Try every download, even after a failure."""
    started_at = time.monotonic()
    for download in downloads:
        try:
            download()
        except (Exception, pytest.skip.Exception) as error:
            print(f"cannot fetch from {source}: {error}", file=sys.stderr)
    print(f"{source}: {time.monotonic() - started_at:.0f} s", flush=True)


if __name__ == "__main__":
    with ThreadPoolExecutor() as threads:
        list(threads.map(fetch, SOURCES, SOURCES.values()))
