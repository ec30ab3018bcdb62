"""The time until Chromium shows a chart of a day of twelve sensors.

    python benchmarks/charts.py

A first view includes the start of the chart process. CPU time is that of this process only.
"""

import argparse
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import psutil

from headworks.client import Client
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.browser import chromium, new_tab
from support.cli import Site, site
from support.waiting import wait_for

PLATFORM = "topics: {day: {}}\nstages: {history: {from: day, to: 'parquet:history?every=5s'}}"
DAY_MS = 86_400_000


def chart_cpu_s(here: Site) -> float:
    words = {"headworks.historian.charts", str(here.home)}
    processes = [process for process in psutil.process_iter(["cmdline"]) if words <= set(process.info["cmdline"] or ())]
    return sum(sum(process.cpu_times()[:2]) for process in processes)


def fill(here: Site, count: int, batch: int) -> None:
    start_ms = int(time.time() * 1000) - DAY_MS
    with connect(Client(here.home).call("POST", "/v1/topics")["bootstrap"]) as client:
        producer = client.producer()
        for first in range(0, count, batch):
            records = []
            for n in range(first, min(first + batch, count)):
                value = b'{"celsius":%d.%d,"bar":2.5}' % (n % 12 * 3, n % 7)
                records.append(Record(b"s%d" % (n % 12), value, (), start_ms + n * DAY_MS // count))
            producer.append("day", records)
    query = ("query", "select count(*) from history", "--csv")
    wait_for(lambda: str(count) in here.hw(*query).out.split(), "the archive", timeout_s=600)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--batch", type=int, default=1000, help="records per write")
    options = parser.parse_args()
    with site() as here, chromium() as browser:
        here.up(PLATFORM)
        fill(here, options.records, options.batch)
        print(f"{machine.describe()}\n\n| source | view | elapsed | CPU |\n|---|---|---|---|")
        for source in ("topics/day", "archives/history"):
            tab = new_tab(browser, here.hw("console").good().out.strip())
            for view in ("first", "repeated"):
                tab.open("topics")
                tab.page.wait_for_function("() => !document.querySelector('figure canvas')")
                before_s, began = chart_cpu_s(here), time.monotonic()
                tab.page.evaluate(f"location.hash = '#/{source}?chart=value.celsius'")
                tab.page.wait_for_function("() => document.querySelector('figure canvas')")
                print(
                    f"| {source} | {view} | {time.monotonic() - began:.2f} s | {chart_cpu_s(here) - before_s:.2f} s |"
                )
                assert f"{options.records:,} points" in tab.page.locator("main").inner_text()
            tab.page.context.close()
            here.hw("console", "stop").good()
            wait_for(lambda: not chart_cpu_s(here), "the end of the chart process")


if __name__ == "__main__":
    main()
