"""The page for apps, releases and upgrades. Its buttons match the equivalent commands."""

import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Browser, expect

from headworks.model.releases.releases import Release, Upgrade
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, UnitSpec
from support.browser import LOOKS, Look, Tab, agree, browsing
from support.cli import HW
from support.console import Console
from support.platform import Platform, running, service
from support.waiting import wait_for

SECRET = "s3cret-of-the-shop"
# The button, and what the app has afterwards: its release, and whether an upgrade is paused (None: there is none).
STEPS = (
    ("Upgrade to slow", ("1.1", False)),
    ("Pause deployment", ("1.1", True)),
    ("Resume deployment", ("1.1", False)),
    ("Cancel deployment", ("1.1", None)),
    ("Roll back to 1.0", ("1.0", None)),
    ("Upgrade to 1.1", ("1.1", None)),
)


def deploy(platform: Platform, name: str, healthy_for_s: float = 0.0, **settings: Any) -> None:
    units = [
        UnitSpec("shop", unit, "service", ("sleep", "1000"), "/", triggers=(OnStart(),),
                 env={"RELEASE": name, "API_TOKEN": f"{SECRET}-{name}"},
                 upgrade=Upgrade(wave, healthy_for_s=healthy_for_s, deadline_s=3600.0), **settings)
        for wave, unit in enumerate(("api", "web"))
    ]  # fmt: skip
    release = Release("shop", name, f"digest of {name}", PlatformSpec("test", {spec.full_name: spec for spec in units}))
    (platform.home / "modules/shop/version" / name).mkdir(parents=True)
    status, answer = platform.call("POST", "/v1/apps/shop/releases", release)
    assert status == 202, answer


def until(platform: Platform, wanted: tuple[str, bool | None]) -> None:
    def found() -> tuple[str, bool | None]:
        (shop,) = (app for app in platform.get("/v1/apps")["apps"] if app["name"] == "shop")
        return shop["release"], shop["upgrade"] and bool(shop["upgrade"]["paused"])

    wait_for(lambda: found() == wanted, f"the app to have {wanted}")


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        for seconds in ("1000", "2000"):
            platform.apply(service("pump", ["sleep", seconds]), digest=f"d{seconds}")
            platform.until_found("main/pump", "ready")
        for name in ("1.0", "1.1"):
            deploy(platform, name)
            until(platform, (name, None))
        deploy(platform, "slow", healthy_for_s=3000.0)
        platform.call("POST", "/v1/apps/shop/upgrade", {"control": "cancel"})
        until(platform, ("1.1", None))
        yield platform


def events_after(platform: Platform, seq: int) -> list[Any]:
    return list(platform.get(f"/v1/events?after={seq}&about=shop&limit=1000")["events"])


def press(tab: Tab, name: str) -> str:
    """Return the command that the dialog shows."""
    tab.page.get_by_role("main").get_by_role("button", name=name, exact=True).click()
    if " to " in name:
        expect(tab.page.get_by_role("table", name="Plan")).to_contain_text("env.API_TOKEN")
        expect(tab.page.get_by_role("table", name="Plan")).to_contain_text("shop/api")
        assert SECRET not in tab.page.content()
    return agree(tab)


@pytest.mark.slow
@pytest.mark.parametrize("look", LOOKS, ids=str)
def test_version_buttons_match_their_commands(platform: Platform, browser: Browser, look: Look) -> None:
    lines, first = list[str](), events_after(platform, 0)[-1]["seq"]
    with browsing(platform, browser, width=look.width, theme=look.theme) as tab:
        tab.open("apps")
        tab.page.get_by_role("table", name="Apps").get_by_role("link", name="shop").click()
        for name, then in STEPS:
            lines.append(press(tab, name))
            until(platform, then)
            if then[1]:
                rollout = tab.page.get_by_role("region", name="Deployment of shop")
                expect(rollout).to_contain_text(re.compile(r"from 1\.1 to slow.*1 of 2.*\(console\).*shop/api"))
                tab.picture(f"versions-paused-{look}")
                tab.check_access()
            tab.close_notices()
        expect(tab.page.get_by_role("row", name="current")).to_contain_text("1.1")
    by_page = events_after(platform, first)
    for line, (_, then) in zip(lines, STEPS, strict=True):
        words = shlex.split(line)[1:]
        waits = ["--detach"] if words[-1] in ("slow", "--resume") else []
        command = [HW, *words, *waits, "--home", str(platform.home)]
        subprocess.run(command, check=False, capture_output=True, timeout=60)
        until(platform, then)
    by_commands = events_after(platform, by_page[-1]["seq"])
    assert [event["kind"] for event in by_commands] == [event["kind"] for event in by_page]


def test_file_settings_can_be_rolled_back_but_not_by_viewers(platform: Platform, browser: Browser) -> None:
    with browsing(platform, browser) as tab:
        tab.open("apps/main")
        tab.page.get_by_role("button", name="Roll back to").click()
        assert agree(tab).startswith("hw rollback main ")
        expect(tab.page.locator(".notice.good")).to_contain_text("Rolled back main to")
        assert platform.get("/v1/units/main/pump")["spec"]["command"] == ["sleep", "1000"]
    console = Console(platform)
    cookie, origin = console.log_in("viewer"), f"http://{console.host}"
    assert console.call("GET", "/api/v1/apps/shop/releases", cookie=cookie).status == 200
    for verb in ("upgrade", "rollback"):
        refused = console.call("POST", f"/api/v1/apps/shop/{verb}", {}, cookie=cookie, origin=origin)
        assert (refused.status, refused.json["code"]) == (403, "viewer")


def test_a_deployment_is_no_problem_and_runs_show_their_release(platform: Platform, browser: Browser) -> None:
    with browsing(platform, browser) as tab:
        deploy(platform, "starting", ready=Ready("notify", within_s=3000.0))
        platform.until_found("shop/api", "starting")
        tab.open("unit/shop%2Fapi")
        expect(tab.page.get_by_role("row", name="Running")).to_contain_text("release starting")
        tab.open("overview")
        expect(tab.page.get_by_role("heading", level=1)).to_have_text("Deployment in progress")
        expect(tab.page.locator(".facts")).to_contain_text("With problems0")
        assert "Deployment in progress" in tab.page.request.get(f"{tab.url}status").text()
        platform.call("POST", "/v1/apps/shop/upgrade", {"control": "pause"})
        expect(tab.page.get_by_role("heading", level=1)).to_have_text("shop/api is not running")
        expect(tab.page.locator(".facts")).to_contain_text("With problems1")
    platform.call("POST", "/v1/apps/shop/upgrade", {"control": "cancel"})
    until(platform, ("1.1", None))


def test_a_deleted_release_cannot_be_selected(platform: Platform, browser: Browser) -> None:
    with browsing(platform, browser) as tab:
        tab.open("apps/shop")
        buttons = tab.page.get_by_role("button", name=re.compile(r" to (1\.0|slow)"))
        expect(buttons).to_have_count(2)
        for name in ("1.0", "slow"):
            shutil.rmtree(platform.home / "modules/shop/version" / name)
        expect(tab.page.get_by_role("row", name="slow deleted").first).to_be_visible()
        expect(buttons).to_have_count(0)
