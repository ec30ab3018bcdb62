"""Regenerates docs/images/console.png, the README's screenshot: `.venv/bin/python scripts/screenshot.py`.

Runs examples/station in a temporary home for about two minutes. Needs Chromium.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from playwright.sync_api import sync_playwright

from headworks.client import Client

ROOT = Path(__file__).resolve().parents[1]
IMAGE = ROOT / "docs/images/console.png"
WARM_UP_S = 60  # until the scheduled tasks have run
CAPTURE_SECOND = 7  # of a minute: just after the example has closed a window


def main() -> None:
    """Start the example, capture its data flow graph, and stop it."""
    hw = Path(sys.executable).with_name("hw")
    with tempfile.TemporaryDirectory(prefix="hw-") as directory:
        home = Path(directory, "station")
        env = {**os.environ, "HEADWORKS_HOME": str(home)}
        try:
            subprocess.run([hw, "up", ROOT / "examples/station", "--wait"], env=env, check=True)
            subprocess.run([hw, "console"], env=env, check=True, stdout=subprocess.DEVNULL)
            capture(Client(home).call("POST", "/v1/console/access", {"role": "operator"})["url"])
        finally:
            subprocess.run([hw, "down"], env=env, check=True)
    print(f"Wrote {IMAGE.relative_to(ROOT)}")


def capture(login_url: str) -> None:
    """Save the screenshot, without this machine's host name."""
    chromium = shutil.which("chromium-headless-shell") or shutil.which("chromium")
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=chromium) as browser:
        page = browser.new_page(viewport={"width": 1360, "height": 620}, device_scale_factor=1.5)
        page.goto(login_url)
        page.locator("main h1").wait_for()
        page.get_by_role("navigation").get_by_role("link", name="Graph").press("Enter")
        page.wait_for_timeout(1000 * (WARM_UP_S + (CAPTURE_SECOND - time.time()) % 60))
        page.locator("#host").evaluate("host => host.replaceChildren()")
        page.screenshot(path=IMAGE, clip={"x": 0, "y": 0, "width": 1360, "height": 480})


if __name__ == "__main__":
    main()
