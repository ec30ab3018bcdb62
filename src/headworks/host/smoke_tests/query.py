"""Queries one value from a database (`sql`) or a JVM (`jmx`), and evaluates it.

The value must equal `expect`. Without `expect`, it must be present and neither 0 nor false, so a test can be `select
count(*) > 0 from prices` or an operation that returns a boolean.

Used by `host/probe.py`. The helpers are `database.py`, and `JmxQuery.class` on the machine's `java`.
"""

import os
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import unquote, urlsplit

import msgspec

from headworks.errors import NotFound, Refused
from headworks.model.specs import Probe

CLASSES = Path(__file__).parent
NOT_TRUE = frozenset({"", "0", "0.0", "false", "f", "null", "none"})
SQLITE, POSTGRESQL = "sqlite:", ("postgresql://", "postgres://")
JAVA = "apt install default-jre-headless"


def command(probe: Probe, env: Mapping[str, str], user: str) -> tuple[list[str], bytes]:
    """The helper's argv and its stdin, which hides passwords from other users. Raises NotFound without `java`."""
    if probe.kind == "sql":
        request = {"address": probe.address, "query": str(probe.target), "user": user, "timeout_s": probe.timeout_s}
        return [sys.executable, "-m", "headworks.host.smoke_tests.database"], msgspec.json.encode(request)
    java = java_program(env)
    name, _, member = str(probe.target).rpartition("#")
    lines = (*service_of(probe.address), name, member)
    options = ["-Xshare:auto", "-XX:TieredStopAtLevel=1", "-Xmx32m", "-cp", str(CLASSES)]
    return [java, *options, "JmxQuery"], "\n".join(lines).encode()


def java_program(env: Mapping[str, str]) -> str:
    """The `java` of this environment."""
    home = env.get("JAVA_HOME", "")
    java = shutil.which(f"{home}/bin/java") if home else None
    if java := java or shutil.which("java", path=env.get("PATH", os.defpath)):
        return java
    raise NotFound("JMX queries require `java`, which was not found", hint=JAVA)


def service_of(address: str) -> tuple[str, str, str]:
    """Parse `9010`, `HOST:9010` or `USER:PASSWORD@HOST:9010` into a JMX service URL, user and password."""
    if address.startswith("service:jmx:"):
        return address, "", ""
    parts = urlsplit(f"//{address if ':' in address else f'127.0.0.1:{address}'}")
    try:
        host_port = f"{parts.hostname or '127.0.0.1'}:{parts.port or 0}"
    except ValueError:
        raise Refused(f"`{parts.hostname}:…` is not a valid address", hint="write 9010 or 127.0.0.1:9010") from None
    url = f"service:jmx:rmi:///jndi/rmi://{host_port}/jmxrmi"
    return url, unquote(parts.username or ""), unquote(parts.password or "")


def verdict(value: str, expect: str) -> tuple[bool, str]:
    """Whether the value passes, and a description of the result."""
    if expect:
        return value == expect, value if value == expect else f"expected {expect}, got {value or 'no value'}"
    return value.strip().lower() not in NOT_TRUE, value or "nothing"
