"""The console behind a real nginx, with the settings of the manual: docs/operations/console.md."""

import re
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, expect

from headworks.model.specs import ConsoleSpec, PlatformSpec, ProxySpec
from support.browser import Tab
from support.console import Console
from support.console_nginx import PATH, nginx
from support.platform import Platform, running, service
from support.ports import free_port

PLACES = (
    "overview",
    "units",
    "unit/main%2Fpump",
    "logs",
    "schedule",
    "topics",
    "graph",
    "apps",
    "events",
    "health",
)
PUMP = ["sh", "-c", "while ! [ -e open ]; do sleep 0.02; done; echo x; exec sleep 1000"]


@pytest.fixture
def published(tmp_path: Path) -> Iterator[tuple[Platform, str]]:
    """A platform, and the address of its console behind nginx."""
    port, own = free_port(), f"127.0.0.1:{free_port()}"
    url = f"http://127.0.0.1:{port}{PATH}"
    unit = service("pump", PUMP, directory=str(tmp_path))
    with running() as platform, nginx(tmp_path, port, own):
        console = ConsoleSpec(own, url, ProxySpec(("127.0.0.1",), operators=("alice",)))
        spec = PlatformSpec("test", {unit.full_name: unit}, root=str(platform.home), console=console)
        assert platform.call("PUT", "/v1/config", {"spec": spec})[0] == 200
        platform.until_found("main/pump", "ready")
        assert Console(platform).url == url
        yield platform, url


@pytest.mark.slow
def test_every_page_and_live_output_work_behind_nginx(
    published: tuple[Platform, str], browser: Browser, tmp_path: Path
) -> None:
    platform, url = published
    with browser.new_context(http_credentials={"username": "alice", "password": "pump"}) as context:
        tab = Tab(context.new_page(), url)
        paths: list[str] = []
        tab.page.on("request", lambda request: paths.append(urlsplit(request.url).path))
        tab.page.goto(url.rstrip("/"))
        for route in PLACES:
            tab.open(route)
            expect(tab.page.locator("main:not([aria-busy]) .panel").first).to_be_visible()
        tab.open("unit/main%2Fpump")
        output = tab.page.get_by_role("log", name="Output of pump")
        expect(output).to_contain_text("No output yet.")
        began = time.monotonic()
        (tmp_path / "open").touch()
        expect(output.locator(".line code")).to_have_text("x")
        print(f"a new line was visible after {time.monotonic() - began:.2f} s")
        tab.page.get_by_role("button", name="Restart", exact=True).click()
        tab.page.get_by_role("dialog").get_by_role("button", name="Restart", exact=True).click()
        expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text(re.compile("pump restarted"))
        assert [path for path in paths if not path.startswith(PATH.rstrip("/"))] == []
        assert not tab.errors()
    assert platform.get("/v1/requests")["requests"][-1]["by"] == "alice (console)"
