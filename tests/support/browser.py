"""A browser on the console of a real platform, for tests of its pages.

    with running() as platform, chromium() as browser, browsing(platform, browser) as tab:
        platform.apply(service("web", ["sleep", "1000"]))
        tab.open("units")                                        # as a click on the menu does
        expect(tab.page.get_by_role("link", name="web")).to_be_visible()

Browser startup is slow, so share one per test module. Each tab has its own cookies and is logged in as an operator. The
test fails if the page logged an error, contacted another host, or violated its Content-Security-Policy. Declare
expected errors first: `tab.allow("503")`.

`page` is a Playwright page, so `expect` waits for its condition. Check a new page with `tab.picture("name")`, which
writes build/pictures/name.png if CONSOLE_PICTURES=1, as in the nightly run.

With CONSOLE_BEHIND_NGINX=1, also set nightly, each tab reaches the console under a path prefix of a real nginx.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Literal, NamedTuple
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page, Route, ViewportSize, expect, sync_playwright

from support.accessibility import axe_core, barriers
from support.console_nginx import through_nginx
from support.platform import Platform

BEHIND_NGINX = bool(os.environ.get("CONSOLE_BEHIND_NGINX"))
WIDTHS = (360, 900, 1400)
THEMES = ("light", "dark")
TIMEOUT_MS = 60_000  # a busy machine is slow
PICTURES = Path(__file__).resolve().parents[2] / "build" / "pictures"
REPORTS = """addEventListener("securitypolicyviolation", (event) =>
  console.error(`policy broken: ${event.violatedDirective} ${event.blockedURI}`));"""
TOO_WIDE = """() => [document.documentElement, ...document.querySelectorAll("dialog[open], .notice")]
  .filter((one) => one.scrollWidth > one.clientWidth || one.getBoundingClientRect().right > innerWidth)
  .map((one) => `too wide: ${one.nodeName} ${one.ariaLabel}`)"""

expect.set_options(timeout=TIMEOUT_MS)


class Look(NamedTuple):
    """The width of the window, and the theme."""

    width: int
    theme: str

    def __str__(self) -> str:
        return f"{self.width}-{self.theme}"


USUAL = Look(1400, "light")
ALL_LOOKS = [Look(width, theme) for width in WIDTHS for theme in THEMES]
LOOKS = [pytest.param(one, marks=() if one == USUAL else pytest.mark.slow) for one in ALL_LOOKS]


class Tab:
    """A console page and its errors."""

    def __init__(self, page: Page, url: str) -> None:
        self.page, self.url = page, url
        self._errors: list[str] = []
        self._allowed: list[str] = []
        page.set_default_timeout(TIMEOUT_MS)
        page.add_init_script(REPORTS)
        page.on(
            "console",
            lambda line: self._errors.append(f"{line.text} {line.location}") if line.type == "error" else None,
        )
        page.on("pageerror", lambda error: self._errors.append(f"uncaught: {error}"))
        page.on("request", lambda request: self._look_at(request.url))
        page.on("websocket", lambda socket: self._look_at(socket.url))

    def _look_at(self, url: str) -> None:
        asked, own = urlsplit(url), urlsplit(self.url)
        if asked.scheme in ("data", "blob"):
            return
        if asked.netloc != own.netloc:
            self._errors.append(f"a request to another host: {url}")
        elif not f"{asked.path}/".startswith(own.path):
            self._errors.append(f"a request outside of the console's path: {url}")

    def allow(self, text: str) -> None:
        """Errors with this text are expected."""
        self._allowed.append(text)

    def errors(self) -> list[str]:
        """The unexpected errors."""
        return [error for error in self._errors if not any(text in error for text in self._allowed)]

    def open(self, place: str) -> None:
        """Go to a page of the console, such as `units?show=problems`."""
        self.page.goto(f"{self.url}#/{place}")

    def check_access(self) -> None:
        """Assert that the page has no accessibility violations and fits the window."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(axe_core().read_text())
        violations = [*barriers(self.page), *self.page.evaluate(TOO_WIDE)]
        assert not violations, violations

    def close_notices(self) -> None:
        """Dismiss the notices of finished actions."""
        self.page.evaluate('document.querySelectorAll(".notice:not(.busy) .close").forEach((one) => one.click())')

    def picture(self, name: str, *, full: bool = True) -> None:
        """Save a screenshot of the full page or the viewport, if screenshots are enabled."""
        if os.environ.get("CONSOLE_PICTURES"):
            self.page.screenshot(path=PICTURES / f"{name}.png", full_page=full)


def agree(tab: Tab) -> str:
    """Accept a confirmation dialog, and return the command that it shows."""
    yes = tab.page.locator("dialog button.first")
    expect(yes).to_be_enabled()
    line = tab.page.locator("dialog .cmd code").last.inner_text()
    tab.check_access()
    yes.click()
    return line


def start_console(platform: Platform, role: str = "operator") -> str:
    """Start the console of a platform if need be. Returns a link that logs one browser in."""
    platform.start_console()
    status, answer = platform.call("POST", "/v1/console/access", {"role": role})
    assert status == 200, answer
    return str(answer["url"])


@contextmanager
def chromium(preferred: str = "chromium-headless-shell") -> Iterator[Browser]:
    """The distribution's Chromium, headless. Its headless shell needs half the CPU time."""
    program = shutil.which(preferred) or shutil.which("chromium") or shutil.which("chromium-headless-shell")
    assert program, "there is no chromium: ./test --ci installs it as root"
    options = ["--no-sandbox"] if os.getuid() == 0 else []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=options)
        try:
            yield browser
        finally:
            browser.close()


@contextmanager
def browsing(
    platform: Platform, browser: Browser, *, role: str = "operator", width: int = 1400, theme: str = "light"
) -> Iterator[Tab]:
    """A tab that is logged in to the console of this platform, on the overview."""
    with (through_nginx if BEHIND_NGINX else nullcontext)(start_console(platform, role)) as link:
        tab = new_tab(browser, link, width=width, theme=theme)
        try:
            yield tab
            assert not tab.errors(), tab.errors()
        finally:
            tab.page.context.close()


def new_tab(browser: Browser, link: str, *, width: int = 1400, theme: str = "light") -> Tab:
    """A tab with cookies of its own that has opened this link."""
    is_phone = width < 600
    size = ViewportSize(width=width, height=740 if is_phone else 900)
    colours: Literal["light", "dark"] = "dark" if theme == "dark" else "light"
    context = browser.new_context(viewport=size, color_scheme=colours, has_touch=is_phone, is_mobile=is_phone)
    tab = Tab(context.new_page(), link.partition("#")[0])
    tab.page.goto(link)
    tab.page.locator("main h1").first.wait_for()
    return tab


def intercept(page: Page, handle: Callable[[Route], None]) -> None:
    """Handle the next change that the page sends. Only changes have a request ID."""
    is_pending = True

    def route_request(route: Route) -> None:
        nonlocal is_pending
        if is_pending and "idempotency-key" in route.request.headers:
            is_pending = False
            handle(route)
        else:
            route.fallback()

    page.route("**/api/**", route_request)
