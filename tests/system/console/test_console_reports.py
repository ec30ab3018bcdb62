"""Reports in the console: their URLs, their page and their panels."""

import base64
import io
import socket
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack, closing
from datetime import datetime, timedelta
from typing import NamedTuple
from urllib.request import ProxyHandler, Request, build_opener
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import Browser, expect

from headworks.client import Client
from headworks.console.reports import REQUESTS_MAX
from headworks.home import Layout
from support.browser import new_tab
from support.cli import Site, site
from support.console import Answer, call
from support.ports import free_port
from support.secret_commands import set_secret
from support.waiting import wait_for

CONFIG = """
zone: Asia/Tokyo
console: 127.0.0.1:PORT
topics:
  readings: {retention: 2d}
stages:
  archive: {from: readings, to: "parquet:archive/?merge=daily"}
shifts: {early: "06:00", late: "14:00", night: "22:00"}
reports:
  energy:
    title: Energy
    topic: readings
    per: shift
    hold: 2h
    measures:
      kwh: {increase: kwh, unit: kWh}
      running: {time_in: kw > 2, unit: h}
  odd: {topic: readings, by: crew, hold: 2h, measures: {kw: {mean: kw}}}
  audit: {topic: events, hold: forever, measures: {events: {count: id}}}
dashboards:
  hall:
    panels:
      - {bars: energy.kwh, per: day, period: 9d}
      - {table: energy}
      - {bars: energy.running, period: 2d}
"""
SECRET, MARKUP = "correct-horse-battery", "<img src=x>"
TODAY = datetime.now(ZoneInfo("Asia/Tokyo")).replace(hour=0, minute=0, second=0, microsecond=0)
FIRST = TODAY - timedelta(days=9)
ONE_DAY = f"from={FIRST:%F}&until={FIRST + timedelta(days=1):%F}&per=day"
CLIPPED = """() => [...document.querySelectorAll("html, .dashboard, .panel, .report-table")]
  .filter((box) => box.scrollHeight > box.clientHeight + 3 || box.scrollWidth > box.clientWidth + 1)
  .map((box) => `${box.className} ${box.textContent.slice(0, 40)}`)"""


class Plant(NamedTuple):
    site: Site
    host: str
    token: str

    def get(self, path: str, authorization: str | None = None, method: str = "GET") -> Answer:
        header = f"Bearer {self.token}" if authorization is None else authorization
        return call(self.host, method, path, authorization=header)


def basic(token: str) -> str:
    return "Basic " + base64.b64encode(f"excel:{token}".encode()).decode()


def readings() -> Iterator[str]:
    """The oven's meter is silent on the seventh day, and the press is idle at night."""
    yield "time,key,kwh,kw,crew"
    for key, crew in (("compressor", SECRET), ("oven", MARKUP), ("press", "=1+1")):
        total = 1000
        for hour in range((datetime.now(TODAY.tzinfo) - FIRST) // timedelta(hours=1) + 1):
            is_night = not 6 <= hour % 24 < 22
            kw = {"compressor": 10, "oven": 18 + hour // 8 * 7 % 11, "press": 0 if is_night else 25 - hour // 24}[key]
            if key != "oven" or not 152 < hour < 170:
                yield f"{FIRST + timedelta(hours=hour):%F %R},{key},{total},{kw},{crew}"
            total += kw


@pytest.fixture(scope="module")
def plant(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Plant]:
    history, port = tmp_path_factory.mktemp("reports") / "history.csv", free_port()
    history.write_text("\n".join(readings()))
    with site() as here:
        here.up(CONFIG.replace("PORT", str(port)))
        set_secret(here, "password", SECRET)
        here.hw("topic", "load", "readings", str(history), "--yes").good()
        token = here.hw("access", "add", "excel", "--role", "viewer", "--token").good().out.strip()
        here.hw("console").good()
        yield Plant(here, f"127.0.0.1:{port}", token)


def test_a_spreadsheet_reads_each_format_without_secrets(plant: Plant) -> None:
    assert [report["name"] for report in plant.get("/api/v1/reports").json["reports"]] == ["energy", "odd"]
    csv = plant.get(f"/api/v1/reports/energy.csv?{ONE_DAY}", basic(plant.token))
    assert csv.text.splitlines()[1].startswith(f"{FIRST:%F %T},{FIRST + timedelta(days=1):%F %T},compressor,240,24,1,")
    utc = f"{FIRST - timedelta(hours=9):%FT%T}.000Z"
    assert plant.get(f"/api/v1/reports/energy.json?from={utc}&per=day").json["rows"][0]["time"] == FIRST.isoformat()

    request = Request(f"http://{plant.host}/api/v1/reports/odd.xlsx", headers={"Authorization": basic(plant.token)})
    with build_opener(ProxyHandler({})).open(request, timeout=60) as response:
        book = zipfile.ZipFile(io.BytesIO(response.read()))
    texts = [
        plant.get(path).text for path in ("/api/v1/reports/odd.csv", "/api/v1/reports/odd.json", "/reports/odd.view")
    ]
    for text in (*texts, "".join(book.read(name).decode() for name in book.namelist())):
        assert "redacted" in text and SECRET not in text

    for target, status in (("power.csv", 404), ("energy.csv?per=7m", 400), ("energy.csv?form=7d", 400)):
        assert plant.get(f"/api/v1/reports/{target}").status == status


def test_only_valid_tokens_of_the_whole_platform_read_reports(plant: Plant) -> None:
    hw, url = plant.site.hw, f"/api/v1/reports/energy.csv?{ONE_DAY}"
    revoked = hw("access", "add", "former", "--role", "viewer", "--token").good().out.strip()
    assert plant.get(url, basic(revoked)).status == 200
    hw("access", "rm", "former").good()
    for authorization in ("", "Basic !", "Basic /w==", basic("wrong"), "Bearer wrong", basic(revoked)):
        for path in (url, "/api/v1/reports"):
            response = plant.get(path, authorization)
            assert (response.status, response.headers["www-authenticate"][:5]) == (401, "Basic")

    client = Client(plant.site.home)
    limited = client.call("POST", "/v1/access", {"name": "ci", "role": "operator", "app": "shop", "token": True})[
        "token"
    ]
    for path in (url, "/api/v1/reports", "/reports/energy.view"):
        assert plant.get(path, f"Bearer {limited}").json["code"] == "other_app"
    assert plant.get(url, basic(limited)).json["code"] == "other_app"
    assert plant.get("/api/v1/reports/audit.csv").status == 403

    operator = basic(hw("access", "add", "alice", "--role", "operator", "--token").good().out.strip())
    elsewhere = [("GET", path) for path in ("/api/v1/units", "/session", "/reports", "/reports/energy.csv")]
    for method, path in (*elsewhere, ("POST", "/api/v1/requests"), ("POST", url), ("POST", "/preview")):
        response = plant.get(path, operator, method)
        assert (response.status, response.headers["www-authenticate"]) == (401, None)


def test_abandoned_requests_free_their_places_and_leave_no_files(plant: Plant) -> None:
    address, _, port = plant.host.partition(":")
    request = "GET {}?per=1m&from=30d HTTP/1.1\r\nHost: {}\r\nAuthorization: Bearer {}\r\n\r\n"
    scratch = plant.site.home / Layout.CONSOLE_SCRATCH
    with ExitStack() as connections:
        for number in range(REQUESTS_MAX + 4):
            path = "/api/v1/reports/energy.xlsx" if number else "/reports/energy.view"
            connection = connections.enter_context(socket.create_connection((address, int(port))))
            connection.sendall(request.format(path, plant.host, plant.token).encode())
        assert plant.get("/chart?request={}").json == {"archives": ["archive"]}
        assert plant.get("/api/v1/reports/energy.csv").status == 503
        wait_for(lambda: any(scratch.glob("*/*")), "temporary files")
    wait_for(lambda: plant.get(f"/api/v1/reports/energy.csv?{ONE_DAY}").status == 200, "a free place")
    wait_for(lambda: not any(scratch.glob("*/*")), "the removal of temporary files")


@pytest.mark.parametrize(("width", "theme"), [(1400, "light"), (390, "dark")])
def test_a_viewer_explores_a_report_and_watches_its_panels(
    plant: Plant, browser: Browser, width: int, theme: str
) -> None:
    tab = new_tab(browser, plant.site.hw("console", "--viewer").good().out.split()[0], width=width, theme=theme)
    with closing(tab.page.context):
        page = tab.page
        tab.open("reports")
        expect(page.locator(".bars .period > i.incomplete").first).to_be_visible()
        periods = page.get_by_role("group", name="Periods")
        expect(periods.get_by_role("row").filter(has_text="nightpress").last).to_contain_text("22:00nightpress00")
        expect(periods.get_by_role("row").filter(has_text="lateoven").locator(".incomplete").last).to_have_text("–")
        tab.check_access()
        tab.picture(f"reports-{width}-{theme}", full=width < 600)
        page.get_by_label("Range").select_option("last=day")
        page.get_by_label("Per", exact=True).select_option("hour")
        expect(page.locator(".bars .period")).to_have_count(24)
        expect(page.get_by_role("group", name="Totals")).to_contain_text("compressor240")
        with page.expect_download() as download:
            page.get_by_role("button", name="CSV", exact=True).click()
        assert len(download.value.path().read_text().splitlines()) == 1 + 3 * 24
        tab.open("reports/odd")
        expect(page.locator(".legend")).to_contain_text(MARKUP)
        tab.open("reports/odd?per=7m")
        expect(page.locator("main").get_by_role("alert")).to_contain_text("invalid period")

        page.clock.install()
        tab.open("dashboards/hall")
        expect(page.locator(".bars")).to_have_count(2)
        tab.check_access()
        tab.picture(f"report-panels-{width}-{theme}")
        assert not tab.errors()
        if width < 600:
            return
        page.set_viewport_size({"width": 1920, "height": 1080})
        tab.open("dashboards/hall?wall=1")
        page.get_by_role("button", name="Hold").click()
        expect(page.locator(".report-table tbody tr")).to_have_count(12)
        tab.picture(f"report-wall-{theme}", full=False)
        assert page.evaluate(CLIPPED) == []
        assert not tab.errors()
        page.route("**/reports/*", lambda route: route.abort())
        page.clock.fast_forward(31_000)
        expect(page.get_by_text("Out of date.")).to_have_count(2)
        page.unroute("**/reports/*")
        expect(page.locator(".overdue")).to_have_count(0)


@pytest.mark.slow
def test_a_phone_shows_the_grand_total_a_tapped_bar_and_the_time_of_a_scrolled_row(
    plant: Plant, browser: Browser
) -> None:
    tab = new_tab(browser, f"http://{plant.host}/#/login/{plant.token}", width=340)
    with tab.page.context:
        tab.open(f"reports/energy?{ONE_DAY}")
        rows = plant.get(f"/api/v1/reports/energy.json?{ONE_DAY}").json["rows"]
        total = tab.page.get_by_role("group", name="Totals").get_by_role("row").nth(1).get_by_role("cell")
        expect(total.first).to_have_text("All")
        assert float(total.nth(1).inner_text().replace(",", "")) == sum(row["kwh"] for row in rows)
        bar = tab.page.locator(".period").first
        bar.tap()
        assert "compressor: 240" in bar.evaluate("bar => getComputedStyle(bar, '::after').content")
        periods = tab.page.get_by_role("group", name="Periods")
        periods.evaluate("table => { table.scrollIntoView(); table.scrollLeft = 1000; }")
        assert periods.evaluate("table => table.scrollLeft") > 0
        expect(periods.get_by_role("cell", name=f"{FIRST:%F}").first).to_be_in_viewport(ratio=0.9)
        tab.open("reports/energy?custom=1")
        tab.check_access()
        assert not tab.errors()
