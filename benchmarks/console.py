"""The response time and cost of the console with many units, large logs and many open tabs.

    python benchmarks/console.py                                                       # full size: four minutes
    python benchmarks/console.py --units 50 --tabs 3 --megabytes 10 --seconds 5 --rounds 1          # half a minute

The units are idle `sleep` processes on a real platform, and the browser is headless Chromium. Latency is measured in
the page, from user input until the result is about to be painted. Machine load increases latency, but not the request
count or CPU time. Read next: tables.py.
"""

import argparse
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import machine
from playwright.sync_api import Browser, CDPSession, Page
from tables import Results, Row, table

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import headworks
from headworks.model.specs import Logs
from headworks.system.runs.usage_meter import EVERY_S
from support.browser import Tab, browsing, chromium, new_tab, start_console
from support.platform import Platform, running, service, task
from support.processes import with_environment
from support.waiting import wait_for
from support.waterworks import waterworks

BROKEN = ["sh", "-c", "echo the table is missing >&2; exit 3"]
BROKEN_MANY = 3
START_S_MAX = 300.0
SETTLE_S = 10.0
TABS_S = 10.0
LINGER_S = 12.0  # the console follows the platform for some seconds after the last page was closed
LINE_BYTES, STEP_LINES = 100, 1000
LINES_PER_S = 500
RESULT_S_MAX = 120  # a timeout that aborts the measurement

# Prints a number of lines in batches of STEP_LINES, waits for a file, then prints LINES_PER_S.
LOUD = f"""
import os, sys, time
print("the oldest marker")
line = "the valve of pump seven is open, and the level falls slowly".ljust({LINE_BYTES - 12}, ".")
rest = (line.rjust({LINE_BYTES - 1}) + chr(10)) * {STEP_LINES - 1}
for number in range(0, int(sys.argv[1]), {STEP_LINES}):
    sys.stdout.write(f"{{number:010}} {{line}}{{chr(10)}}{{rest}}")
print("all is printed", flush=True)
while not os.path.exists(sys.argv[2]):
    time.sleep(0.1)
number = 0
while True:
    began = time.monotonic()
    for number in range(number, number + {LINES_PER_S // 10}):
        print("new", number)
    sys.stdout.flush()
    time.sleep(max(0, 0.1 - (time.monotonic() - began)))
"""

# Records the time from the next user input until a condition holds.
WATCH = """() => {
  let began = null;
  const begin = (event) => { began ??= event.timeStamp; };
  for (const kind of ["mousedown", "keydown", "input"]) addEventListener(kind, begin, { capture: true, once: true });
  const isReady = () => READY;
  const end = performance.now() + END_MS;
  window.taken = new Promise((done, fail) => {
    const look = () => {
      if (began !== null && isReady()) done(performance.now() - began);
      else if (performance.now() > end) fail(new Error(`this never came: ${isReady}`));
      else requestAnimationFrame(look);
    };
    look();
  });
}""".replace("END_MS", str(RESULT_S_MAX * 1000))
# The same after the page was opened.
OPENED = """() => new Promise((done, fail) => {
  const isReady = () => READY;
  const look = () => {
    if (isReady()) done(performance.now());
    else if (performance.now() > END_MS) fail(new Error(`this never came: ${isReady}`));
    else requestAnimationFrame(look);
  };
  look();
})""".replace("END_MS", str(RESULT_S_MAX * 1000))

FRAME = "document.querySelector('main h1')"
FACTS = 'document.querySelectorAll(".facts a").length === 4'
ROWS_SHOWN = 'document.querySelectorAll("tbody tr:not(.gap)").length > 0'


def rows_are(count: int) -> str:
    """The condition that the list of units has this number of rows."""
    return f'document.querySelector("table.rows")?.getAttribute("aria-rowcount") === "{count + 1}"'


def reaction_ms(page: Page, act: Callable[[], None], ready: str) -> float:
    """The time from user input until this condition holds."""
    page.evaluate(WATCH.replace("READY", ready))
    act()
    return float(page.evaluate("window.taken"))


class Opened(NamedTuple):
    """The cost of opening a page."""

    ms: float
    kb: float
    requests: int


def opened(tab: Tab, place: str, ready: str) -> Opened:
    """Open a URL with an empty cache, and wait for its content."""
    line, sizes = tab.page.context.new_cdp_session(tab.page), list[float]()
    line.send("Network.enable")
    line.send("Network.setCacheDisabled", {"cacheDisabled": True})
    line.on("Network.loadingFinished", lambda event: sizes.append(event["encodedDataLength"]))
    line.on("Network.webSocketFrameReceived", lambda event: sizes.append(len(event["response"]["payloadData"])))
    tab.page.goto("about:blank")
    tab.page.goto(f"{tab.url}{place}")
    taken_ms = float(tab.page.evaluate(OPENED.replace("READY", ready)))
    requests = len(sizes)
    tab.page.wait_for_timeout(500)  # include late requests
    line.detach()
    return Opened(taken_ms, sum(sizes) / 1000, requests)


def clicks(tab: Tab, units: int) -> list[float]:
    """The latency of each common action on the list of units."""
    page = tab.page
    page.goto("about:blank")
    tab.open("units")
    page.evaluate(OPENED.replace("READY", rows_are(units + BROKEN_MANY)))
    search, show = page.get_by_role("searchbox"), page.get_by_role("group", name="Show")
    hits = sum("7" in f"unit-{number:05}" for number in range(units))
    sort_by_name = page.get_by_role("columnheader", name="Name").get_by_role("button")
    last = f"unit-{units - 1:05}"
    first = 'document.querySelector("tbody tr:not(.gap)").dataset.key'
    return [
        reaction_ms(page, lambda: search.press_sequentially("7"), rows_are(hits)),
        reaction_ms(page, lambda: search.press("Backspace"), rows_are(units + BROKEN_MANY)),
        reaction_ms(page, lambda: show.get_by_role("button", name="Problems").click(), rows_are(BROKEN_MANY)),
        reaction_ms(page, lambda: show.get_by_role("button", name="All").click(), rows_are(units + BROKEN_MANY)),
        reaction_ms(page, sort_by_name.click, f'{first} === "main/broken-0"'),
        reaction_ms(page, sort_by_name.click, f'{first} === "main/{last}"'),
        reaction_ms(
            page, page.get_by_role("link", name=last).click, f'document.querySelector("h1")?.textContent === "{last}"'
        ),
    ]


def processes(platform: Platform) -> list[int]:
    """Boot, the system process and the console."""
    own = ("hwboot", "headworks.system", "headworks.console")
    candidates = with_environment("HEADWORKS_HOME", str(platform.home))
    ours = [process.pid for process in candidates if any(name in word for word in process.cmdline() for name in own)]
    return sorted({*ours, platform.boot_pid(), platform.system_pid()})


def processor(platform: Platform, seconds: float) -> dict[str, float]:
    """The CPU usage of these processes in percent of a core, and their wake-ups."""
    pids = processes(platform)
    before = machine.cost(pids)
    time.sleep(seconds)
    after = machine.cost(pids)
    return {"cpu": (after.cpu_s - before.cpu_s) / seconds * 100, "wakes": (after.wakes - before.wakes) / seconds}


@contextmanager
def platform_of(units: int) -> Iterator[Platform]:
    """A platform with idle units and a few failing ones."""
    with running() as platform:
        idle = [service(f"unit-{number:05}", ["sleep", "1000000"]) for number in range(units)]
        platform.apply(*idle, *[task(f"broken-{number}", BROKEN) for number in range(BROKEN_MANY)])
        counts = {"ready": units, "inactive": BROKEN_MANY}
        wait_for(lambda: platform.get("/v1/platform")["counts"] == counts, "all to run", timeout_s=START_S_MAX)
        for number in range(BROKEN_MANY):
            platform.ask("run", f"broken-{number}")
        yield platform


def many_units(browser: Browser, found: Results, options: argparse.Namespace) -> None:
    """Open pages, filter and sort, alone and beside many other tabs; and the cost without any page."""
    with platform_of(options.units) as platform:
        time.sleep(SETTLE_S)
        link = start_console(platform)
        with ExitStack() as stack:
            tab = new_tab(browser, link)
            stack.callback(tab.page.context.close)
            for _ in range(options.rounds):
                begun = machine.cost(processes(platform)).cpu_s
                overview = opened(tab, "#/overview", FACTS)
                spent_ms = (machine.cost(processes(platform)).cpu_s - begun) * 1000
                units = opened(tab, "#/units", ROWS_SHOWN)
                found.add({"paint": overview.ms, "size": overview.kb, "requests": overview.requests, "cpu": spent_ms})
                found.add({"list": units.ms, "list size": units.kb, "bare": opened(tab, "status", FRAME).ms})
                found.values.setdefault("click", []).extend(clicks(tab, options.units))
            others = [tab.page.context.new_page() for _ in range(options.tabs - 1)]
            for number, page in enumerate(others):
                page.goto(f"{tab.url}#/{'units' if number % 2 else 'overview'}")
                page.locator("main .panel").first.wait_for(timeout=RESULT_S_MAX * 1000)
            tab.page.bring_to_front()  # as for a user who clicks in it: Chromium paints other tabs once a second
            found.add({"tabs": processor(platform, min(options.idle, TABS_S))["cpu"]})
            for _ in range(options.rounds):
                found.values.setdefault("busy click", []).extend(clicks(tab, options.units))
        time.sleep(LINGER_S)
        if options.idle >= EVERY_S:  # the first resource usage report is part of the startup
            reports = platform.home / "runtime/units/main" / f"unit-{options.units - 1:05}/0/reports.json"
            wait_for(lambda: '"resources"' in reports.read_text(), "the first minute", timeout_s=START_S_MAX)
            time.sleep(1)
        found.add({f"idle {name}": value for name, value in processor(platform, options.idle).items()})


def large_log(browser: Browser, found: Results, options: argparse.Namespace) -> None:
    """Open a log, go to its ends, search it, and follow it while it grows."""
    lines = max(STEP_LINES, options.megabytes * 1_000_000 // LINE_BYTES)
    limits = Logs(keep_bytes=4 * lines * LINE_BYTES, backlog_bytes=4 * lines * LINE_BYTES)
    with running() as platform:
        more = platform.home / "more"
        platform.apply(service("loud", [sys.executable, "-c", LOUD, str(lines), str(more)], logs=limits))
        printed = "/v1/logs/loud?limit=1"
        wait_for(lambda: _is_printed(platform, printed), "the log to be written", timeout_s=START_S_MAX)
        with browsing(platform, browser) as tab:
            page, log = tab.page, 'document.querySelector(".log")'
            box = page.get_by_role("log", name="Output of loud")
            for _ in range(options.rounds):
                end = f'{log}?.lastElementChild?.textContent.includes("all is printed")'
                found.add({"log": opened(tab, "#/unit/main%2Floud", end).ms})
                box.focus()
                start = f'{log}.querySelector(".line")?.textContent.includes("the oldest marker")'
                found.add({"home": reaction_ms(page, lambda: box.press("Home"), start)})
                found.add({"end": reaction_ms(page, lambda: box.press("End"), end)})
                found.add(
                    {"time": reaction_ms(page, lambda: page.get_by_label("Go to").fill("2020-01-01T00:00"), start)}
                )
            search = page.get_by_role("searchbox")
            hit = f'{log}.querySelector("mark")?.textContent === "oldest marker"'
            found.add({"search": reaction_ms(page, lambda: search.fill("oldest marker"), hit) / 1000})
            search.fill("")
            page.evaluate(OPENED.replace("READY", end))
            more.touch()
            found.add(_follow(page, options.seconds))


def _is_printed(platform: Platform, path: str) -> bool:
    status, answer = platform.call("GET", path)
    return status == 200 and any("all is printed" in line["text"] for line in answer["lines"])


def _follow(page: Page, seconds: float) -> dict[str, float]:
    """The peak heap size and row count while following the log."""
    line: CDPSession = page.context.new_cdp_session(page)
    line.send("Performance.enable")
    heap_mb, rows, until = 0.0, 0, time.monotonic() + seconds
    while time.monotonic() < until:
        metrics = {metric["name"]: metric["value"] for metric in line.send("Performance.getMetrics")["metrics"]}
        heap_mb = max(heap_mb, metrics["JSHeapUsedSize"] / 1e6)
        rows = max(rows, int(page.evaluate('document.querySelector(".log").childElementCount')))
        page.wait_for_timeout(1000)
    assert "new" in page.locator(".log .line").last.inner_text(), "it does not follow"
    return {"heap": heap_mb, "rows": rows}


def alarm_flood(browser: Browser, found: Results, options: argparse.Namespace) -> None:
    """Ten MQTT devices for each of `--units`, of which every tenth is in alarm."""
    with waterworks() as plant:
        for step in range(3):
            celsius = {number: (60 if number % 10 else 95) + step for number in range(10 * options.units)}
            plant.publish(
                {
                    f"motor-{number}": {"celsius": value, "bar": 4, "flow": 9, "kw": 0, "line": number % 3}
                    for number, value in celsius.items()
                }
            )
        wait_for(lambda: plant.get("/v1/devices?limit=1")["total"] > 10 * options.units, "the devices")
        wait_for(lambda: plant.get("/v1/alerts?all=1&limit=0")["counts"]["critical"] > options.units, "the alarms")
        tab = new_tab(browser, plant.login_link())
        time.sleep(SETTLE_S)
        pages = {
            "alarms": ("#/overview", ".alert"),
            "trends": ("#/overview", ".spark"),
            "devices": ("#/devices", ".device"),
        }
        for _ in range(options.rounds):
            for name, (fragment, selector) in pages.items():
                found.add({name: opened(tab, fragment, f"document.querySelector('{selector}')").ms})
        tab.page.context.close()


MEASURES: dict[str, Callable[[Browser, Results, argparse.Namespace], None]] = {
    "units": many_units,
    "log": large_log,
    "flood": alarm_flood,
}

ROWS = (
    Row("bare", "load time of a static page", "{:.0f} ms"),
    Row("paint", "load time of the overview, {units:,} units", "{:.0f} ms"),
    Row("size", "… transfer size", "{:.0f} kB"),
    Row("requests", "… requests", "{:.0f}"),
    Row("cpu", "… server CPU time", "{:.0f} ms"),
    Row("list", "load time of the unit list", "{:.0f} ms"),
    Row("list size", "… transfer size", "{:.0f} kB"),
    Row("click", "filtering, sorting, selecting or opening units", "{:.0f} ms"),
    Row("busy click", "… with {tabs} open tabs", "{:.0f} ms"),
    Row("tabs", "server CPU with {tabs} open tabs", "{:.1f} %"),
    Row("idle cpu", "server CPU with no open tab", "{:.2f} %"),
    Row("idle wakes", "… wake-ups per second", "{:.1f}"),
    Row("alarms", "load time of the overview, {units:,} alarms", "{:.0f} ms"),
    Row("trends", "… until their trends are drawn", "{:.0f} ms"),
    Row("devices", "load time of the device list, {devices:,} devices", "{:.0f} ms"),
    Row("log", "opening a {megabytes:,} MB log", "{:.0f} ms"),
    Row("home", "… jump to start", "{:.0f} ms"),
    Row("end", "… jump to end", "{:.0f} ms"),
    Row("time", "… jump to a time", "{:.0f} ms"),
    Row("search", "… full search", "{:.1f} s"),
    Row("heap", "{lines} lines/s for {seconds:g} s: JavaScript heap", "{:.0f} MB"),
    Row("rows", "… rendered rows", "{:.0f}"),
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--units", type=int, default=1000)
    parser.add_argument("--tabs", type=int, default=20, help="open tabs")
    parser.add_argument("--megabytes", type=int, default=1000, help="size of the log")
    parser.add_argument("--seconds", type=float, default=20.0, help=f"how long {LINES_PER_S} lines/s are followed")
    parser.add_argument("--idle", type=float, default=60.0, metavar="SECONDS", help="how long to watch idle processes")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument(
        "--only", nargs="+", choices=list(MEASURES), default=list(MEASURES), help="some of the measures"
    )
    options = parser.parse_args()
    results = Results(f"headworks {headworks.__version__}")
    print(f"{machine.describe()}, rounds: {options.rounds}\n", flush=True)
    with chromium("chromium") as browser:  # the full browser, not the headless shell
        for name in options.only:
            print(name, file=sys.stderr, flush=True)
            MEASURES[name](browser, results, options)
    print(table(ROWS, [results], **{**vars(options), "lines": LINES_PER_S, "devices": 10 * options.units}))


if __name__ == "__main__":
    main()
