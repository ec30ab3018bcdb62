"""Logging in and out, in a browser."""

import os
import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, expect

from support.browser import Tab, agree, new_tab
from support.certificates import self_signed
from support.cli import site
from support.console import Console
from support.debian_programs import unpacked
from support.platform import running_in_process, service
from support.ports import free_port
from support.waiting import wait_for

PHONE = "Mozilla/5.0 (iPhone; CPU iPhone OS 19_0 like Mac OS X) AppleWebKit/605.1.15 Version/19.0 Safari/604.1"
UNIT_PAGE = "unit/main%2Fdosing-pump"


@pytest.fixture(scope="module")
def console() -> Iterator[Console]:
    with running_in_process() as platform:
        platform.apply(service("dosing-pump", ["sleep", "1000"]))
        yield Console(platform)


def link_for(console: Console, name: str, role: str = "operator") -> str:
    console.platform.call("POST", "/v1/access", {"name": name, "role": role})
    return str(console.platform.call("POST", f"/v1/access/{name}/link")[1]["url"])


def sessions_of(console: Console, name: str) -> list[dict]:
    (grant,) = (grant for grant in console.platform.get("/v1/access")["grants"] if grant["name"] == name)
    return [credential for credential in grant["credentials"] if credential["kind"] == "session"]


def login_dialog(tab: Tab) -> Locator:
    return tab.page.get_by_role("dialog", name="Log in")


def heading(tab: Tab) -> Locator:
    return tab.page.get_by_role("heading", level=1)


def test_an_ended_login_leaves_no_data_and_the_next_person_no_dialog(console: Console, browser: Browser) -> None:
    tab = new_tab(browser, link_for(console, "ann"))
    with tab.page.context:
        tab.open(UNIT_PAGE)
        tab.page.get_by_role("button", name="Restart", exact=True).click()
        console.platform.call("POST", "/v1/access/ann/revoke")
        expect(login_dialog(tab)).to_contain_text("Your login has ended")
        for _ in range(3):
            tab.page.keyboard.press("Escape")
        expect(login_dialog(tab)).to_be_visible()
        assert "dosing" not in tab.page.content()
        tab.check_access()

        login_dialog(tab).get_by_label("Login link or token").fill(f" {link_for(console, 'bob')} ")
        tab.page.keyboard.press("Enter")
        expect(heading(tab)).to_have_text("dosing-pump")
        expect(tab.page.get_by_role("dialog")).to_have_count(0)


def test_a_login_link_leads_to_the_requested_page_and_can_be_reopened(console: Console, browser: Browser) -> None:
    link = link_for(console, "cat")
    with browser.new_context() as context:
        first, second = Tab(context.new_page(), console.url), Tab(context.new_page(), console.url)
        first.open(UNIT_PAGE)  # the link in a notification
        expect(login_dialog(first)).to_be_visible()
        second.page.goto(link)
        expect(heading(second)).to_have_text("dosing-pump")
        first.page.evaluate("dispatchEvent(new Event('focus'))")
        expect(heading(first)).to_have_text("dosing-pump")

        third = Tab(context.new_page(), console.url)
        third.page.goto(link)
        expect(third.page.get_by_role("log", name="Results of actions")).to_contain_text("still logged in as cat")
        expect(heading(third)).to_be_visible()
        expect(login_dialog(third)).to_have_count(0)


@pytest.mark.slow
def test_a_logout_during_an_outage_clears_the_page_and_completes_later(console: Console, browser: Browser) -> None:
    tab = new_tab(browser, link_for(console, "dan"))
    with tab.page.context:
        tab.open(UNIT_PAGE)
        expect(heading(tab)).to_have_text("dosing-pump")
        tab.page.route("**/session", lambda route: route.abort())
        tab.page.get_by_role("button", name="Log out").click()
        expect(login_dialog(tab)).to_contain_text("not logged out yet")
        tab.page.reload()
        expect(login_dialog(tab)).to_contain_text("not logged out yet")
        assert "dosing" not in tab.page.content() and sessions_of(console, "dan")
        tab.page.unroute("**/session")
        expect(login_dialog(tab).get_by_role("alert")).to_be_hidden()
        assert not sessions_of(console, "dan")


def test_an_administrator_gives_a_login_and_recognizes_its_phone(console: Console, browser: Browser) -> None:
    admin = new_tab(browser, link_for(console, "ida", "admin"))
    with admin.page.context, browser.new_context(user_agent=PHONE) as phone:
        admin.open("access")
        admin.page.get_by_role("button", name="Add a person").click()
        admin.page.get_by_role("textbox", name="Name").fill("rita")
        admin.page.get_by_role("combobox", name="Role").select_option("responder")
        assert agree(admin) == "hw access add rita --role responder"
        link = admin.page.get_by_role("textbox", name="Login link").input_value()
        admin.check_access()
        rita = Tab(phone.new_page(), console.url)
        rita.page.goto(link)
        rita.open("silences")
        expect(rita.page.get_by_role("button", name="Silence …")).to_be_enabled()
        wait_for(lambda: sessions_of(console, "rita")[0]["used_at"], "the use of the session")
        admin.page.reload()
        grant = admin.page.locator("section", has_text="rita")
        expect(grant).to_contain_text(re.compile(r"responder.*Safari on iPhone · created .* · last used \d"))
        assert not admin.errors()


@pytest.mark.slow
def test_a_login_works_through_the_https_proxy(browser: Browser, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{unpacked('nginx')}/usr/sbin:{os.environ['PATH']}")
    port = free_port()
    with site() as here, browser.new_context(ignore_https_errors=True) as context:
        pem = here.home / "secrets/localhost.pem"
        pem.parent.mkdir(parents=True, mode=0o700)
        pem.write_text(self_signed("localhost", -1, 60))
        https = f"{{name: localhost, listen: {port}, path: /ops, tls: true}}"
        (here.folder / "platform.yaml").write_text(
            f"version: 2\nplatform: secure\nconsole: {{listen: '127.0.0.1:{free_port()}', https: {https}}}\n"
            "tasks: {report: {command: ['true']}}\n"
        )
        here.hw("up", str(here.folder), "--wait").good()
        tab = Tab(context.new_page(), f"https://localhost:{port}/ops/")
        tab.allow("401")
        link = next(word for word in here.hw("console").good().out.split() if word.startswith(tab.url))
        tab.open("unit/main%2Freport")
        expect(login_dialog(tab)).to_be_visible()
        tab.page.goto(link)
        expect(heading(tab)).to_have_text("report")
        assert [(cookie["secure"], cookie["httpOnly"], cookie["path"]) for cookie in context.cookies()] == [
            (True, True, "/ops")
        ]
        tab.page.get_by_role("button", name="Run", exact=True).click()
        agree(tab)
        expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("report finished")
        tab.page.get_by_role("button", name="Log out").click()
        wait_for(lambda: not context.cookies(), "the end of the session")
        expect(login_dialog(tab)).to_be_visible()
        assert not tab.errors()


@pytest.mark.parametrize(
    "grant",
    [{"role": "operator"}, {"role": "admin"}, {"role": "viewer", "token": True}, {"role": "viewer", "app": "a"}],
)
def test_a_browser_cannot_give_other_access(console: Console, grant: dict) -> None:
    origin = f"http://{console.host}"
    secret = link_for(console, "ida", "admin").rpartition("/")[2]
    cookie = console.call("POST", "/session", {"secret": secret}, origin=origin).headers["set-cookie"].partition(";")[0]
    assert console.call("POST", "/api/v1/access", {"name": "eve", **grant}, cookie=cookie, origin=origin).status == 403
    assert console.call("POST", "/api/v1/access/ida/link", {}, cookie=cookie, origin=origin).status == 403
    assert "eve" not in [grant["name"] for grant in console.platform.get("/v1/access")["grants"]]


def test_only_an_administrator_gives_logins(console: Console) -> None:
    headers = {"cookie": console.log_in("operator"), "origin": f"http://{console.host}"}
    link_for(console, "vic", "viewer")
    assert console.call("POST", "/api/v1/access", {"name": "eve", "role": "viewer"}, **headers).status == 403
    assert console.call("POST", "/api/v1/access/vic/link", {}, **headers).status == 403
