"""The `dump` command of a store member: writes a `StoreSnapshot` to stdout.

    python -m headworks.operations.hosted_store.dump ENGINE SCRIPT

Without a quorum the ensemble serves no reads, so `SCRIPT standalone PORT` serves a temporary copy of this member's
data instead. Pinned recipes contain this command line; keep it compatible.
"""

import asyncio
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import quote

import msgspec

from headworks.config.hosted_store import hosted_address
from headworks.errors import Error, NotFound, Unavailable
from headworks.store import open_cluster
from headworks.store.snapshot import StoreSnapshot, take_snapshot

START_TIMEOUT_S = 300.0
RETRY_S = 0.5


async def _read(engine: str, ports: Sequence[int]) -> StoreSnapshot:
    store = await open_cluster(hosted_address(engine, quote(os.environ["PASSWORD"], safe=""), ports), "/headworks")
    try:
        return await take_snapshot(store.engine)
    finally:
        await store.close()


def _read_local_copy(engine: str, script: str) -> StoreSnapshot:
    data = Path(os.environ["DATA_DIR"], engine)
    if not data.is_dir():
        raise NotFound(f"cannot read the cluster store: it has no quorum, and {data} is missing")
    with tempfile.TemporaryDirectory(prefix="dump-", dir=data.parent) as copy:
        shutil.copytree(data, Path(copy, engine), ignore=shutil.ignore_patterns("*.tmp"))
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        command, deadline = (sys.executable, script, "standalone", str(port)), time.monotonic() + START_TIMEOUT_S
        server = subprocess.Popen(command, env={**os.environ, "DATA_DIR": copy}, stdout=sys.stderr)
        try:
            while server.poll() is None and time.monotonic() < deadline:
                try:
                    return asyncio.run(_read(engine, [port]))
                except Unavailable:
                    time.sleep(RETRY_S)
        finally:
            server.kill()
            server.wait()
    raise Error(f"cannot read the cluster store: it has no quorum, and {engine} does not start on a copy of {data}")


def main(engine: str, script: str) -> None:
    """Runs in the environment of the member."""
    try:
        snapshot = asyncio.run(_read(engine, [int(line.split()[2]) for line in os.environ["MEMBERS"].splitlines()]))
    except Unavailable:
        snapshot = _read_local_copy(engine, script)
    sys.stdout.buffer.write(msgspec.json.encode(snapshot))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (Error, OSError) as error:
        sys.exit(str(error))
