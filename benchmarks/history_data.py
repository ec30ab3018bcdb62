"""The data of `history.py`: the same readings as original and merged archives, ideal Parquet and VictoriaMetrics.

One sensor reports every second, and 199 every minute. Values are random walks with two decimals, and timestamps have up
to 20 ms of jitter. Original files are hourly, with the layout that a stage writes; the product's own code merges them.
Before the last 30 days, the plant had only 20 sensors at one reading a minute, so that a year is quick to generate.
"""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.history.files.day_files import write_day
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.lineage import POSITIONS
from headworks.history.files.merging import Merge
from headworks.history.files.original_files import GROUP_RECORDS_MAX
from headworks.history.files.parquet_columns import TIME
from headworks.history.files.rewrite import Rewrite
from headworks.history.files.storage import DirectoryStorage
from support.debian_programs import unpacked
from support.ports import free_port
from support.waiting import wait_for

END_MS, HOUR_MS = 20_089 * DAY_MS, 3_600_000  # the end of 2024
SENSORS, KEY = [f"sensor-{number:03}" for number in range(200)], "sensor-100"
FULL_FROM_DAY = END_MS // DAY_MS - 30


def request(url: str, body: bytes | None = None) -> bytes:
    with build_opener(ProxyHandler({})).open(url, body) as response:
        return bytes(response.read())


@contextmanager
def victoria_metrics(directory: Path) -> Iterator[str]:
    program, address = unpacked("victoria-metrics") / "usr/bin/victoria-metrics", f"127.0.0.1:{free_port()}"
    options = [f"-storageDataPath={directory}", f"-httpListenAddr={address}", "-retentionPeriod=50y"]
    with subprocess.Popen([program, *options, "-loggerLevel=ERROR", "-memory.allowedBytes=1GB"]) as server:
        try:
            wait_for(lambda: request(f"http://{address}/health"), "VictoriaMetrics")
            yield f"http://{address}"
        finally:
            server.terminate()


def readings(key: str, day: int) -> pa.Table:
    step_ms, seed = (
        1000 if key == KEY and day >= FULL_FROM_DAY else 60_000,
        2 * (day * len(SENSORS) + SENSORS.index(key)),
    )
    count = DAY_MS // step_ms
    jitter, steps = (pc.floor(pc.multiply(pc.random(count, initializer=seed + n), 21.0)) for n in (0, 1))
    times = pc.add(pc.cumulative_sum(pa.repeat(step_ms, count), day * DAY_MS - step_ms), jitter.cast(pa.int64()))
    values = pc.divide(pc.cumulative_sum(pc.subtract(steps, 10.0), 5000.0), 100.0)
    return pa.table({"key": pa.repeat(key, count), "time": times.cast(TIME), "celsius": values})


def archive_day(root: Path, table: pa.Table, earlier_days: int) -> None:
    table, rows = table.sort_by("time"), len(table) // 24
    for hour in range(24):
        number = earlier_days * 24 + hour + 1
        part = table.slice(hour * rows, rows).replace_schema_metadata({POSITIONS: json.dumps({0: [number * rows, ""]})})
        name = f"a-{number:09}.parquet"
        pq.write_table(part, root / "original" / name, GROUP_RECORDS_MAX, compression="zstd")
        os.link(root / "original" / name, root / "merged" / name)


def merge(directory: Path, *, keeps_newest: bool) -> None:
    storage, rewrite = DirectoryStorage(directory, "a"), Rewrite(directory, "a")
    originals = [file for file in storage.list_files() if file.name.is_original]
    with rewrite.exclusive():
        rewrite.staged.mkdir()
        rewrite.commit(Merge(storage, originals[:-1] if keeps_newest else originals).prepare())


def decimal_bytes(root: Path) -> int:
    """The size of the merged days with `numbers=decimal`. A merge writes them in the same way."""
    size_bytes = 0
    for day in root.glob("ideal/*"):
        for path in write_day(root / "decimal", 1, [pq.read_table(day)], "", stores_decimals=True):
            size_bytes += path.stat().st_size
            path.unlink()
    return size_bytes


def import_line(table: pa.Table) -> bytes:
    metric = {"__name__": "celsius", "key": table["key"][0].as_py()}
    times = table["time"].cast(pa.int64()).to_pylist()
    return msgspec.json.encode({"metric": metric, "values": table["celsius"].to_pylist(), "timestamps": times})


def generate(root: Path, days: int) -> None:
    """Reuses the result of an earlier call."""
    if (root / "complete").exists():
        return
    for name in ("original", "merged", "ideal", "victoria"):
        shutil.rmtree(root / name, ignore_errors=True)
        (root / name).mkdir(parents=True)
    with victoria_metrics(root / "victoria") as url:
        for number in range(days):
            day = END_MS // DAY_MS - days + number
            series = [readings(key, day) for key in (SENSORS if day >= FULL_FROM_DAY else SENSORS[::10])]
            table = pa.concat_tables(series).combine_chunks()
            archive_day(root, table, number)
            merge(root / "merged", keeps_newest=number == days - 1)
            encodings = {"use_dictionary": ["key", "celsius"], "column_encoding": {"time": "DELTA_BINARY_PACKED"}}
            pq.write_table(table, root / f"ideal/{day}.parquet", 65_536, compression="zstd", **encodings)
            request(f"{url}/api/v1/import", b"\n".join(map(import_line, series)))
    (root / "complete").touch()
