"""A unit's output appears within a second, even if it is only a few bytes."""

import statistics
import time

import pytest
from playwright.sync_api import Browser, expect

from support.browser import browsing
from support.platform import running, service

SOON_S, TIMES = 1.0, 5
ECHO = ["sh", "-c", 'mkfifo in; exec 3<>in; while read -r word <&3; do echo "$word"; done']
SEEN = """word => { window.seen = new Promise(done => {
  const isThere = () => document.querySelector(".log").textContent.includes(word);
  const look = () => isThere() ? done(Date.now() / 1000) : requestAnimationFrame(look);
  look();
}); }"""


@pytest.mark.alone
def test_new_output_is_seen_within_a_second(browser: Browser) -> None:
    with running() as platform:
        platform.apply(service("echo", ECHO, directory=str(platform.home)))
        platform.until_found("main/echo", "ready")
        with browsing(platform, browser) as tab:
            tab.open("unit/main%2Fecho")
            expect(tab.page.get_by_role("log", name="Output of echo")).to_contain_text("No output yet.")
            taken_s = []
            for number in range(TIMES):
                tab.page.evaluate(SEEN, f"<{number}>")
                begun = time.time()
                (platform.home / "in").write_text(f"<{number}>\n")
                taken_s.append(tab.page.evaluate("window.seen") - begun)
    assert statistics.median(taken_s) < SOON_S
