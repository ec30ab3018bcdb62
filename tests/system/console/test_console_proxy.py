"""The console behind a reverse proxy that adds a path prefix and authenticates users."""

from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, expect

from headworks.model.specs import ConsoleSpec, PlatformSpec, ProxySpec
from support.browser import Tab
from support.console import Console
from support.platform import Platform, running, service
from support.ports import free_port
from support.reverse_proxy import reverse_proxy

PATH = "/ops/hw/"
HEADERS = {"X-Forwarded-User": "alice", "X-Forwarded-Groups": "staff,ops"}


@pytest.fixture(scope="module")
def published() -> Iterator[tuple[Platform, str]]:
    """A platform, and the address of its console behind the proxy."""
    port, own = free_port(), free_port()
    url = f"http://127.0.0.1:{port}{PATH}"
    unit = service("web", ["sh", "-c", "echo hello; exec sleep 1000"])
    console = ConsoleSpec(f"127.0.0.1:{own}", url, ProxySpec(("127.0.0.1",), operators=("ops",)))
    with running() as platform, reverse_proxy(port, f"127.0.0.1:{own}", PATH, HEADERS):
        spec = PlatformSpec("test", {unit.full_name: unit}, root=str(platform.home), console=console)
        assert platform.call("PUT", "/v1/config", {"spec": spec})[0] == 200
        platform.until_found("main/web", "ready")
        yield platform, url


def test_the_console_works_under_a_path_prefix(published: tuple[Platform, str], browser: Browser) -> None:
    platform, url = published
    assert Console(platform).url == url
    with browser.new_page() as page:
        tab = Tab(page, url)
        paths: list[str] = []
        tab.page.on("request", lambda request: paths.append(urlsplit(request.url).path))
        tab.page.on("websocket", lambda socket: paths.append(urlsplit(socket.url).path))
        tab.page.goto(url.rstrip("/") + "/#/unit/main%2Fweb")
        expect(tab.page.get_by_role("log", name="Output of web")).to_contain_text("hello")
        tab.page.get_by_role("button", name="Stop", exact=True).click()
        tab.page.get_by_role("dialog").get_by_role("button", name="Stop", exact=True).click()
        expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("web stopped")
        assert f"{PATH}live" in paths
        assert [path for path in paths if not path.startswith(PATH)] == []
        assert not tab.errors()
    assert platform.get("/v1/requests")["requests"][-1]["by"] == "alice (console)"


def test_only_the_proxy_may_assert_user_names(published: tuple[Platform, str]) -> None:
    platform, url = published
    settings = ConsoleSpec("", url, ProxySpec(("127.0.0.9",), operators=("ops",)))
    spec = platform.get("/v1/config")["spec"]
    assert platform.call("PUT", "/v1/config", {"spec": {**spec, "console": settings, "digest": "2"}})[0] == 200
    console = Console(platform)
    console.host = (platform.home / "runtime/console/address").read_text().strip()
    answer = console.call("GET", "/session", x_forwarded_user="alice", x_forwarded_groups="ops")
    assert (answer.status, answer.json["code"]) == (401, "log_in")
