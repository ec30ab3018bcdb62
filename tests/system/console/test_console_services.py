"""The console shows provisioned services, and the address, commit and build logs of a pushed app."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from headworks.client import Client
from headworks.foundation.redact import MARK
from headworks.system.api.deployment.build_logs import LINE_CHARS_MAX, LINES_MAX, TAIL_BYTES_MAX
from support.browser import Tab, agree, new_tab
from support.cli import Site
from support.debian_programs import unpacked
from support.ports import free_port
from support.recipes import QUICK, database, service_site

MARKUP = "<img src=x><b>bold</b>"
APP = f"""
app: shop
build: [sh, build.sh]
services:
  web: {{command: ["{sys.executable}", -m, http.server, -b, 127.0.0.1, $PORT], proxy: %d, bind: [db], {QUICK}}}
"""


def git(here: Site, *arguments: str) -> str:
    command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
    return subprocess.check_output(command, cwd=here.root / "shop", env=here.environment(), text=True).strip()


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    """The app has the release v1, and a failed build of v2."""
    with pytest.MonkeyPatch.context() as patch, service_site() as here:
        patch.setenv("PATH", f"{unpacked('nginx')}/usr/sbin:{os.environ['PATH']}")
        here.up(database(free_port()))
        (source := here.root / "shop").mkdir()
        (source / "app.yaml").write_text(APP % free_port())
        (source / "build.sh").write_text(
            f"seq 40; echo '{MARKUP}'; echo using $(cat {here.home}/secrets/db.admin.password)\n"
            "echo fetching https://ci:unlisted-password@example.com/simple"
        )
        for arguments in ("init -b main", "add .", "commit -m first", "tag v1"):
            git(here, *arguments.split())
        git(here, "push", here.hw("git-remote", "shop", "-o", "name").good().out.strip(), "main", "v1")
        (source / "build.sh").write_text("echo compiler not found; exit 1")
        assert here.hw("deploy", str(source), "--release", "v2").code == 1
        yield here


@pytest.fixture
def tab(here: Site, browser: Browser) -> Iterator[Tab]:
    tab = new_tab(browser, here.hw("console", "--viewer").good().out.strip())
    yield tab
    tab.page.context.close()
    assert not tab.errors()


def check_layout(tab: Tab, name: str) -> None:
    for width in (1400, 360):
        tab.page.set_viewport_size({"width": width, "height": 900})
        tab.picture(f"{name}-{width}")
        tab.check_access()


@pytest.mark.slow
def test_a_service_shows_its_bindings_and_last_backup(here: Site, tab: Tab) -> None:
    tab.page.get_by_role("button", name="More").click()
    tab.page.get_by_role("link", name="Services", exact=True).click()
    service = tab.page.get_by_role("region", name="Service db")
    expect(service).to_contain_text(re.compile(r"ready.*postgresql \d+.*shop/web.*none recorded"))
    here.hw("backup", str(here.root / "backup.tar.gz")).good()
    tab.page.reload()
    expect(service.locator("time")).to_contain_text("ago")
    check_layout(tab, "services")
    service.get_by_role("link", name="db", exact=True).click()
    expect(tab.page.locator("main h1")).to_contain_text("db")


def test_an_app_shows_its_address_commit_and_build_logs(here: Site, tab: Tab) -> None:
    tab.open("apps")
    url = tab.page.get_by_role("link", name="http://127.0.0.1").get_attribute("href")
    assert url and "build.sh" in tab.page.request.get(url).text()
    tab.page.get_by_role("link", name="shop", exact=True).click()
    summary = tab.page.get_by_role("region", name="Current release")
    expect(summary).to_contain_text(url)
    expect(summary).to_contain_text(f"commit {git(here, 'rev-parse', '--short=10', 'HEAD')}")

    expect(summary).to_contain_text("healthy")
    expect(tab.page.get_by_role("table", name="Units")).to_contain_text(
        re.compile(r"shop/web.*ready.*\d requests?, 95")
    )
    expect(tab.page.locator("main")).to_contain_text(re.compile(rf"bindingsdb.*DATABASE_URL={re.escape(MARK)}"))
    expect(tab.page.get_by_role("log", name="Output of shop/web")).to_contain_text('"GET / HTTP/1.1" 200')

    log = tab.page.get_by_role("region", name="Build log")
    expect(log).to_contain_text("compiler not found")
    tab.page.get_by_role("combobox", name="Build").select_option("v1")
    expect(log).to_contain_text(f"{MARKUP}\nusing {MARK}\nfetching")
    expect(log).not_to_contain_text("unlisted-password")
    expect(log.locator("img, b")).to_have_count(0)
    check_layout(tab, "app")

    tab.open("apps/shop?build=../logs/v1")
    expect(tab.page.get_by_text("No build log on this node.")).to_be_visible()


@pytest.mark.slow
def test_a_stopped_app_has_no_live_link_and_can_be_started(here: Site, browser: Browser) -> None:
    here.hw("app", "stop", "shop").good()
    tab = new_tab(browser, here.hw("console").good().out.strip())
    tab.open("apps")
    row = tab.page.get_by_role("row", name="shop")
    expect(row).to_contain_text(re.compile("stopped.*http://127.0.0.1"))
    expect(row.get_by_role("link")).to_have_count(1)
    check_layout(tab, "apps")
    tab.open("apps/shop")
    tab.page.get_by_role("button", name="Unhold").click()
    assert agree(tab) == "hw unhold shop/web"
    here.until("web", "ready")
    expect(tab.page.get_by_role("region", name="Current release")).to_contain_text("healthhealthy")
    tab.page.context.close()
    assert not tab.errors()


def test_a_truncated_build_log_exposes_no_part_of_a_secret(here: Site) -> None:
    secret = (here.home / "secrets/db.admin.password").read_bytes().strip()
    (logs := here.home / "modules/large/logs").mkdir(parents=True)

    def truncated_lines(content: bytes) -> list[str]:
        (logs / "v1.log").write_bytes(content)
        response = Client(here.home).call("GET", "/v1/apps/large/build-log")
        assert response["truncated"]
        return list(response["lines"])

    assert truncated_lines(b"line\n" * LINES_MAX + b"\xff\n") == ["line"] * (LINES_MAX - 1) + ["\ufffd"]
    assert truncated_lines(secret + b"\n" + b"." * (TAIL_BYTES_MAX - 20) + b"\n") == ["." * LINE_CHARS_MAX]
    assert truncated_lines(b"." * (LINE_CHARS_MAX - 20) + secret + b"." * 20 + b"\n")[0].strip(".") == MARK
