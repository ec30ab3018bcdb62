"""The console's list of volumes."""

from pathlib import Path

from playwright.sync_api import Browser, expect

from headworks.model.supervision.volumes import VolumeSpec
from support.browser import browsing
from support.platform import running_in_process, task


def test_pending_volumes_and_orphans_are_listed(browser: Browser) -> None:
    with running_in_process() as platform:
        Path(platform.home, "volumes/shop/old.volume").mkdir(parents=True)
        platform.apply(task("camera", ["true"], volumes=(VolumeSpec("main/frames", 10**9),)))
        with browsing(platform, browser) as tab:
            tab.open("health")
            expect(tab.page.get_by_role("region", name="Volumes")).to_contain_text("is not allocated")
            tab.page.get_by_role("link", name="Volumes").click()
            rows = tab.page.get_by_role("table", name="Volumes").locator("tbody tr")
            expect(rows).to_contain_text(["sudo hw volume apply", "hw volume rm shop/old"])
