"""The console with unusual output and names, browsers without storage, and dead connections."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, WebSocketRoute, expect

from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.browser import Tab, browsing
from support.platform import Platform, running_in_process, service
from support.waiting import wait_for

GROUP = "dc-1/it's #2"
OUTPUT = (
    r"10%%\r100%%\r\033[K\nspin |\b/\bdone\n"
    r"\033[38:2::255:0:0mred\033[m \033[4:3mcurly\033[4:0m \033[58;5;1mplain\n%070000d\n"
)


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running_in_process() as platform:
        platform.apply(service("odd", ["sh", "-c", f"printf '{OUTPUT}' 0; exec sleep 1000"]))
        platform.until_found("main/odd", "ready")
        platform.call("POST", "/v1/topics")  # an open page would get errors while the broker starts
        yield platform


@pytest.fixture
def tab(platform: Platform, browser: Browser) -> Iterator[Tab]:
    with browsing(platform, browser) as tab:
        yield tab


def test_terminal_output_is_shown_in_a_browser_without_storage(tab: Tab) -> None:
    tab.page.add_init_script("Object.defineProperty(window, 'localStorage', { get() { throw new Error('denied'); } })")
    tab.allow("404")
    tab.open("unit/cut%2")
    tab.page.reload()
    expect(tab.page.locator("main")).to_contain_text("cut%2")
    tab.open("unit/main%2Fodd")
    lines = tab.page.get_by_role("log", name="Output of odd").locator("code")
    expect(lines.last).to_contain_text("000 … (truncated; download the log for the full line)")
    assert [lines.nth(number).inner_html() for number in range(3)] == [
        "100%",
        "spin done",
        '<span class="c1">red</span> <span class="u">curly</span> plain',
    ]


def test_a_group_with_any_name_can_be_reset(tab: Tab, platform: Platform) -> None:
    with connect(platform.call("POST", "/v1/topics")[1]["bootstrap"]) as client:
        client.create_topic("orders", 1, {})
        client.producer().append("orders", [Record(b"a", b"1")])
        client.commit_offsets(GROUP, {("orders", 0): 1})
        tab.open("topics/orders")
        tab.page.get_by_role("button", name=f"Reset offsets of {GROUP}").click()
        dialog = tab.page.get_by_role("dialog")
        expect(dialog).to_contain_text(f'hw topic reset "{GROUP}" orders --to earliest')
        dialog.get_by_role("button", name="Reset", exact=True).click()
        expect(tab.page.get_by_role("log", name="Results of actions")).to_contain_text("were reset")
        assert client.offsets_and_lost(GROUP)[0] == {("orders", 0): 0}


def test_a_silently_dropped_connection_is_replaced(tab: Tab) -> None:
    sockets: list[WebSocketRoute] = []

    def take(route: WebSocketRoute) -> None:
        sockets.append(route)
        if len(sockets) > 1:
            route.connect_to_server()

    tab.page.clock.install()
    tab.page.route_web_socket("**/live", take)
    tab.page.reload()
    tab.page.locator("main h1").wait_for()
    tab.page.clock.fast_forward(20_000)
    expect(tab.page.get_by_role("link", name="Units 1")).to_be_visible()
    wait_for(lambda: tab.page.title() and len(sockets) > 1, "another connection")


def test_a_proxy_without_websockets_is_reported(tab: Tab) -> None:
    tab.allow("WebSocket connection")
    tab.page.add_init_script("WebSocket = class extends WebSocket { constructor(url) { super(`${url}-not`); } }")
    tab.page.reload()
    expect(tab.page.get_by_role("alert")).to_contain_text("must forward WebSockets")


def test_a_page_explains_a_blocked_script(tab: Tab) -> None:
    expect(tab.page.get_by_text("in platform.yaml to this address")).to_have_count(0)
    tab.allow("403")
    tab.page.route("**/console.js*", lambda route: route.fulfill(status=403))
    tab.page.reload()
    tab.page.evaluate("document.getAnimations().forEach((one) => one.finish())")
    expect(tab.page.get_by_text("in platform.yaml to this address")).to_be_visible()


def test_an_open_page_ends_with_its_session(tab: Tab) -> None:
    expect(tab.page.get_by_role("link", name="Units 1")).to_be_visible()
    tab.allow("401")
    with tab.page.expect_websocket() as opened:
        tab.page.reload()
    with opened.value.expect_event("framereceived"):
        pass
    with opened.value.expect_event("close"):
        tab.page.evaluate("fetch('session', { method: 'DELETE' }).then(() => null)")  # as another tab does
    expect(tab.page.get_by_role("dialog", name="Log in")).to_be_visible()
