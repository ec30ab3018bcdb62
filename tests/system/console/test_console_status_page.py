"""The status page, which the pages listed in the configuration may embed in a frame."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import Browser, expect

from headworks.model.specs import ConsoleSpec, PlatformSpec
from support.console import Console
from support.platform import Platform, running_in_process, service


class _Wall(BaseHTTPRequestHandler):
    """A page that shows two pages of the console: `/status` and the console itself."""

    address = ""

    def do_GET(self) -> None:
        frames = "".join(f'<iframe title="{path}" src="{self.address}{path}"></iframe>' for path in ("status", ""))
        self.send_response(200)
        self.send_header("content-type", "text/html")
        self.end_headers()
        self.wfile.write(f"<!doctype html><title>Wall</title>{frames}".encode())

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def wall() -> Iterator[ThreadingHTTPServer]:
    with ThreadingHTTPServer(("127.0.0.1", 0), _Wall) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running_in_process() as platform:
        yield platform


def configure(platform: Platform, *frames: str) -> Console:
    units = [service("web", ["sleep", "1000"]), service("broken", ["sh", "-c", "echo s3cret; exit 3"])]
    console, digest = ConsoleSpec(frames=frames), " ".join(frames)
    named = {unit_spec.full_name: unit_spec for unit_spec in units}
    spec = PlatformSpec("plant", named, root=str(platform.home), digest=digest, console=console)
    status, answer = platform.call("PUT", "/v1/config", {"spec": spec})
    assert status == 200, answer
    return Console(platform)


def test_only_listed_origins_may_embed_the_status_page(platform: Platform, browser: Browser) -> None:
    with wall() as server, browser.new_page() as page:
        origin = f"http://localhost:{server.server_port}"
        console = configure(platform, origin)
        _Wall.address = console.url
        page.goto(origin)
        status = page.frame_locator('iframe[title="status"]')
        expect(status.get_by_role("heading")).to_contain_text("1 of 2 units with problems")
        expect(status.get_by_role("listitem")).to_contain_text("broken")
        expect(status.get_by_role("button")).to_have_count(0)
        expect(page.frame_locator('iframe[title=""]').get_by_text("Headworks")).to_have_count(0)
        page.goto(f"http://127.0.0.1:{server.server_port}")
        expect(page.frame_locator('iframe[title="status"]').get_by_role("heading", name="units")).to_have_count(0)


def test_the_status_page_needs_a_login_unless_it_is_embeddable(platform: Platform) -> None:
    console = configure(platform, "https://wiki.example.com")
    answer = console.call("GET", "/status")
    assert answer.status == 200
    assert "s3cret" not in answer.text
    assert "frame-ancestors https://wiki.example.com" in answer.headers["content-security-policy"]
    assert "frame-ancestors 'none'" in console.call("GET", "/").headers["content-security-policy"]
    console = configure(platform)
    assert console.call("GET", "/status").status == 401
    answer = console.call("GET", "/status", cookie=console.log_in())
    assert "frame-ancestors 'none'" in answer.headers["content-security-policy"]
