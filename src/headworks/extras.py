"""The package extras that connectors need: whether they are installed, and the command that installs them."""

from __future__ import annotations

import os
import shlex
import sys
from importlib.util import find_spec

MODULES = {
    "acme": ("acme",),
    "apprise": ("apprise",),
    "avro": ("fastavro",),
    "kafka": ("confluent_kafka",),
    "modbus": ("pymodbus",),
    "mqtt": ("paho",),
    "opcua": ("asyncua",),
    "parquet": ("pyarrow",),
    "patroni": ("patroni", "etcd", "psycopg"),
    "postgresql": ("psycopg",),
    "query": ("duckdb", "pyarrow"),
    "redis": ("redis",),
    "s3": ("obstore", "pyarrow"),
    "serial": ("serial",),
    "zookeeper": ("kazoo", "puresasl"),
}


def is_installed(extra: str) -> bool:
    """Check an extra without importing it."""
    return all(find_spec(module) for module in MODULES[extra])


def install_command(extra: str) -> str:
    """The command names this interpreter, because the `pip` on PATH usually belongs to another environment."""
    python = shlex.quote(sys.executable)
    installer = f"{python} -m pip install" if find_spec("pip") else f"uv pip install --python {python}"
    return f"{'' if os.access(sys.prefix, os.W_OK) else 'sudo '}{installer} 'headworks[{extra}]'"
