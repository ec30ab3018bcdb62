"""The console for administrators, responders and the tokens of one app."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from support.browser import Tab, agree, new_tab
from support.console import Console
from support.platform import running_in_process, service


@pytest.fixture(scope="module")
def console() -> Iterator[Console]:
    with running_in_process() as platform:
        platform.apply(service("web", ["sleep", "1000"]))
        yield Console(platform)


def tab_of(console: Console, browser: Browser, name: str, role: str) -> Tab:
    console.platform.call("POST", "/v1/access", {"name": name, "role": role})
    return new_tab(browser, console.platform.call("POST", f"/v1/access/{name}/link")[1]["url"])


def test_an_administrator_logs_out_a_responder(console: Console, browser: Browser) -> None:
    admin, responder = tab_of(console, browser, "ida", "admin"), tab_of(console, browser, "rita", "responder")
    with admin.page.context, responder.page.context:
        responder.open("silences")
        expect(responder.page.get_by_role("button", name="Silence …")).to_be_enabled()
        responder.open("unit/main%2Fweb")
        expect(responder.page.get_by_role("button", name="Restart", exact=True)).to_be_disabled()
        expect(responder.page.get_by_role("link", name="Access")).to_have_count(0)
        admin.page.get_by_role("link", name="Access").click()
        expect(grant := admin.page.locator("section", has_text="rita")).to_contain_text("responder")
        admin.check_access()
        grant.get_by_role("button", name="Revoke session").click()
        agree(admin)
        expect(responder.page.get_by_role("heading", name="Log in")).to_be_visible()
        assert not admin.errors()


def test_the_token_of_an_app_gets_no_data_of_the_whole_platform(console: Console) -> None:
    grant = {"name": "ci", "role": "operator", "app": "shop", "token": True}
    token = console.platform.call("POST", "/v1/access", grant)[1]["token"]
    assert console.call("GET", "/api/v1/units", authorization=f"Bearer {token}").json["units"] == []
    for path in (
        "api/v1/logs/main/web",
        "api/v1/search",
        "api/v1/health",
        "download/web",
        "names",
        "chart",
        "alerts",
        "status",
    ):
        assert console.call("GET", f"/{path}", authorization=f"Bearer {token}").json["code"] == "other_app"
    for path in ("/session", "/preview"):
        assert (
            console.call("POST", path, {"secret": token}, authorization=f"Bearer {token}").json["code"] == "other_app"
        )
