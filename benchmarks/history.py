"""Queries and charts of one sensor in archives of several ages, beside DuckDB and VictoriaMetrics.

    python benchmarks/history.py --data DIRECTORY

The first run writes 400 MB there (`history_data.py`). All tools must return equal results. Times are the best elapsed
ones, with the files in the page cache. Queries by Headworks and DuckDB include the start of a process; charts and
VictoriaMetrics do not. No result is cached, but long charts read the archive's summaries. DuckDB is given only the
daily files of the period, sorted by key and time.
"""

import argparse
import json
import math
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import duckdb
import machine
import msgspec
import pyarrow.parquet as pq
from history_data import DAY_MS, END_MS, HOUR_MS, KEY, SENSORS, decimal_bytes, generate, request, victoria_metrics

from headworks.historian.charts.__main__ import Charts
from headworks.history.files.storage import DirectoryStorage
from headworks.history.series.upkeep import keep_up
from support.browser import chromium, new_tab
from support.cli import HW, Site, site
from support.waiting import wait_for

LAYOUTS = ("original", "merged")
PLATFORM = "topics: {readings: {}}\nstages: {a: {from: readings, to: 'parquet:archive'}}"
SUMMARIES = ".headworks-index.a+summaries"
EIGHT_KEYS = SENSORS[40:120:10]
SHIFT_MS = 7 * HOUR_MS + 777_000
SHOW_TREND = """async (link) => {
  const began = performance.now(), frame = () => new Promise(requestAnimationFrame);
  location.hash = link;
  const isDrawn = () => document.querySelector("figure canvas[aria-label*='8 series']");
  while (!isDrawn() || document.querySelector("[aria-busy]")) {
    if (performance.now() - began > 60000) throw new Error(document.querySelector("main").innerText);
    await frame();
  }
  await frame();
  return (performance.now() - began) / 1000;
}"""
Numbers = list[float]


def where(span_ms: int) -> str:
    return f"where key = '{KEY}' and time >= to_timestamp({(END_MS - span_ms) // 1000})"


def ideal(root: Path, span_ms: int) -> str:
    days = range((END_MS - span_ms) // DAY_MS, END_MS // DAY_MS)
    return f"read_parquet({[str(root / f'ideal/{day}.parquet') for day in days]}) {where(span_ms)}"


def use(here: Site, directory: Path) -> None:
    (here.folder / "archive").unlink(missing_ok=True)
    (here.folder / "archive").symlink_to(directory)


def hw_query(here: Site, directory: Path, span_ms: int) -> Numbers:
    use(here, directory)
    sql = f"select count(*), avg(celsius) from a {where(span_ms)}"
    output = subprocess.check_output([HW, "--home", here.home, "query", "--json", sql])
    return list(json.loads(output)["rows"][0].values())


def first_query(here: Site, directory: Path) -> Numbers:
    for index in directory.glob(".headworks-index.a"):
        index.unlink()
    return hw_query(here, directory, HOUR_MS)


def duckdb_query(root: Path, span_ms: int) -> Numbers:
    program = "import duckdb, sys; print(list(duckdb.sql(sys.argv[1]).fetchall()[0]))"
    sql = f"set enable_progress_bar = 0; select count(*), avg(celsius) from {ideal(root, span_ms)}"
    return list(json.loads(subprocess.check_output([sys.executable, "-c", program, sql])))


def hw_trend(here: Site, directory: Path, span_ms: int, keys: Sequence[str], shift_ms: int = 0) -> list[Numbers]:
    """In a process that has decoded nothing yet. `shift_ms` moves both ends of the range inwards from midnight UTC."""
    use(here, directory)
    signals = [{"topic": "readings", "key": key, "field": "celsius"} for key in keys]
    times = {"since": (END_MS - span_ms + shift_ms) / 1000, "until": (END_MS - shift_ms) / 1000}
    pixels = 1000 if span_ms > HOUR_MS else 2000
    charts, line = Charts(here.home, "UTC"), json.dumps({"signals": signals, "width": pixels, **times}).encode()
    while "pending" in (response := charts.respond(line)):
        pass
    msgspec.json.encode(response)
    own = [series["points"][1 if series["start"] else 0 :] for series in response["series"]]
    return [[point[index] for index in (1, 2) for point in points] for points in own]


def hw_chart(here: Site, directory: Path, span_ms: int, shift_ms: int = 0) -> Numbers:
    return hw_trend(here, directory, span_ms, [KEY], shift_ms)[0]


def summarise(directory: Path) -> None:
    """As the stage does after it has merged a day."""
    storage = DirectoryStorage(directory, "a")
    keep_up(storage, storage.list_files(), math.inf)


def without_summaries(directory: Path, chart: Callable[[], Numbers]) -> Numbers:
    """This includes storing new ones. The stage's are put back afterwards."""
    summaries, aside = directory / SUMMARIES, directory.parent / SUMMARIES
    summaries.rename(aside)
    try:
        return chart()
    finally:
        shutil.rmtree(summaries, ignore_errors=True)
        aside.rename(summaries)


def eight_signals(here: Site, directory: Path, span_ms: int, shift_ms: int = 0) -> Numbers:
    return hw_trend(here, directory, span_ms, EIGHT_KEYS, shift_ms)[0]


def duckdb_chart(root: Path, span_ms: int, width_ms: int) -> Numbers:
    columns = f"epoch_ms(time) // {width_ms}, min(celsius), max(celsius)"
    with duckdb.connect() as database:
        buckets = database.sql(f"select {columns} from {ideal(root, span_ms)} group by 1 order by 1").fetchall()
    return [bucket[index] for index in (1, 2) for bucket in buckets]


def victoria(url: str, functions: tuple[str, str], span_ms: int, width_ms: int) -> Numbers:
    """Its intervals include their end, so they are shifted by a millisecond."""
    query = f'aggr_over_time({functions}, celsius{{key="{KEY}"}}[{width_ms}ms] offset 1ms)'
    times = {"start": (END_MS - span_ms + width_ms) // 1000, "end": END_MS // 1000, "step": width_ms // 1000}
    response = json.loads(request(f"{url}/api/v1/query_range?{urlencode({'query': query, 'nocache': 1} | times)}"))
    series = {result["metric"]["rollup"]: result["values"] for result in response["data"]["result"]}
    return [float(value) for function in functions for _, value in series[function]]


def cpu_clock(here: Site, root: Path) -> Callable[[], float]:
    """The CPU time of this process, the platform and VictoriaMetrics."""
    pids = {os.getpid(), *machine.having("cmdline", str(here.home)), *machine.having("cmdline", f"={root}/victoria")}
    return lambda: machine.cost(pids - {os.getpid()}).cpu_s + time.process_time()


def compare(tools: list[Callable[[], Numbers]], rounds: int, clock: Callable[[], float] = time.monotonic) -> list[str]:
    expected, cells = tools[-2 if tools[1:] else 0](), []
    for tool in tools:
        best_s = math.inf
        for _ in range(rounds):
            began = clock()
            result = tool()
            best_s = min(best_s, clock() - began)
            assert all(math.isclose(*pair, abs_tol=1e-6) for pair in zip(result, expected, strict=True)), tool
        cells.append(f"{best_s:.3f} s")
    return cells


def measure(here: Site, root: Path, days: int, rounds: int) -> None:
    def row(*cells: Any) -> None:
        print("|", " | ".join(map(str, (days, *cells))), "|", flush=True)

    first = [partial(first_query, here, root / layout) for layout in LAYOUTS]
    reference = partial(duckdb_query, root, HOUR_MS)
    row("first query, which builds the index", *compare([*first, reference, reference], rounds)[:2], "–", "–")
    periods = [
        ("last hour", HOUR_MS, 1000),
        ("30 days", 30 * DAY_MS, 1_800_000) if days >= 30 else ("day", DAY_MS, 60_000),
    ]
    with victoria_metrics(root / "victoria") as url:
        for name, span_ms, width_ms in periods:
            queries = [partial(hw_query, here, root / layout, span_ms) for layout in LAYOUTS]
            peer = partial(victoria, url, ("count_over_time", "avg_over_time"), span_ms, span_ms)
            row(f"query, {name}", *compare([*queries, partial(duckdb_query, root, span_ms), peer], rounds))
            charts = [partial(hw_chart, here, root / layout, span_ms) for layout in LAYOUTS]
            peer = partial(victoria, url, ("min_over_time", "max_over_time"), span_ms, width_ms)
            row(f"chart, {name}", *compare([*charts, partial(duckdb_chart, root, span_ms, width_ms), peer], rounds))
    trees = [(root / name).rglob("*") for name in (*LAYOUTS, "ideal", "victoria")]
    sizes = [
        sum(path.stat().st_size for path in tree if path.is_file() and "victoria/cache" not in str(path))
        for tree in trees
    ]
    count = sum(pq.read_metadata(path).num_rows for path in root.glob("ideal/*"))
    row("bytes per reading", *(f"{size / count:.2f}" for size in sizes))
    row("with `numbers=decimal`", "–", f"{decimal_bytes(root) / count:.2f}", "–", "–")


def measure_trends(here: Site, root: Path, days: int, rounds: int, *, counts_cpu: bool) -> None:
    """Of the merged archive. The Trends page asks for ranges such as "last 30 days", whose end days are partial."""
    periods = [(30, 1_800_000), (days, 21_600_000)] if days > 30 else [(days, 1_800_000 if days == 30 else 60_000)]
    with victoria_metrics(root / "victoria") as url:
        clock = cpu_clock(here, root) if counts_cpu else time.monotonic
        for span_days, width_ms in periods:
            span_ms, directory = span_days * DAY_MS, root / "merged"
            chart = partial(hw_chart, here, directory, span_ms)
            peer = partial(victoria, url, ("min_over_time", "max_over_time"), span_ms, width_ms)
            cells = compare([chart, peer], rounds, clock)
            cells += compare([partial(eight_signals, here, directory, span_ms)], rounds, clock)
            cells += compare([partial(without_summaries, directory, chart)], 1, clock)
            print("|", " | ".join(map(str, (span_days, "whole UTC days", *cells))), "|", flush=True)
            one, eight = (partial(tool, here, directory, span_ms, SHIFT_MS) for tool in (hw_chart, eight_signals))
            cells = [*compare([one], rounds, clock), "–", *compare([eight], rounds, clock), "–"]
            print("|", " | ".join(map(str, (span_days, "partial first and last day", *cells))), "|", flush=True)


def measure_page(here: Site, root: Path, days: int, rounds: int) -> None:
    """The first view includes the start of the chart process."""
    use(here, root / "merged")
    signals = ",".join(f"readings:{key}:celsius" for key in EIGHT_KEYS)
    with chromium() as browser:
        tab, times_s = new_tab(browser, here.hw("console").good().out.strip()), []
        for number in range(rounds + 1):
            tab.open("topics")
            since_s, until_s = (END_MS - days * DAY_MS) // 1000 + 999 * number, END_MS // 1000 - 999 * number
            times_s.append(tab.page.evaluate(SHOW_TREND, f"#/trends?signals={signals}&from={since_s}&until={until_s}"))
    print(
        f"\nEight signals in Chromium, from link to drawn: {min(times_s[1:]):.2f} s; the first time {times_s[0]:.2f} s"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--data", type=Path, help="keep the generated data here, for later runs")
    parser.add_argument("--days", type=int, nargs="+", default=[1, 30, 365])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--trends", action="store_true", help="measure only the long trends")
    parser.add_argument("--cpu", action="store_true", help="give their CPU time, which suits a busy machine")
    parser.add_argument("--browser", action="store_true", help="also time the Trends page")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        roots = {days: Path(options.data or scratch, f"{days}-days").absolute() for days in options.days}
        for days, root in roots.items():
            generate(root, days)
            summarise(root / "merged")
        with site() as here:
            here.up(PLATFORM)
            wait_for((here.folder / "archive").exists, "the stage")
            here.hw("stop", "a").good()
            (here.folder / "archive").rename(here.folder / "unused")
            print(f"{machine.describe()}\n")
            if not options.trends:
                print("| days | measure | Headworks | with `merge` | DuckDB | VictoriaMetrics |\n" + "|---" * 6 + "|")
                for days, root in roots.items():
                    measure(here, root, days, options.rounds)
            print("\n| trend, days | range | Headworks | VictoriaMetrics | eight signals | one, without summaries |")
            print("|---" * 6 + "|")
            longest = max(roots)
            measure_trends(here, roots[longest], longest, options.rounds, counts_cpu=options.cpu)
            if options.browser:
                measure_page(here, roots[longest], longest, options.rounds)


if __name__ == "__main__":
    main()
