"""Change, beside a writable reading on the Devices page and on a dashboard."""

import socket
import struct
import time
from itertools import pairwise

import pytest
from playwright.sync_api import Browser, Route, expect

from headworks.client import Client
from support.browser import Tab, agree, intercept, new_tab
from support.cli import Site, site
from support.libmodbus_server import libmodbus_server
from support.ports import free_port
from support.waiting import wait_for
from support.writes import SETPOINT, stage_on, wait_until_writable

DASHBOARD = """
console: {listen: "127.0.0.1:PORT"}
dashboards:
  dairy: {topic: readings, panels: [{value: setpoint}, {value: flow}, {trend: setpoint}]}
"""


def tab_of(here: Site, browser: Browser, name: str, role: str) -> Tab:
    client = Client(here.home, read_s=60)
    client.call("POST", "/v1/console")
    client.call("POST", "/v1/access", {"name": name, "role": role})
    return new_tab(browser, client.call("POST", f"/v1/access/{name}/link")["url"])


def test_a_controller_changes_a_setpoint(browser: Browser) -> None:
    with libmodbus_server(holding={SETPOINT: 730}) as device, site() as here:
        here.up(stage_on(device.port) + DASHBOARD.replace("PORT", str(free_port())))
        wait_until_writable(here)
        operator = tab_of(here, browser, "olga", "operator")
        with operator.page.context:
            operator.open("devices")
            expect(operator.page.get_by_role("button", name="Change setpoint of pasteur")).to_be_disabled()
            expect(operator.page.get_by_role("button", name="Change flow")).to_have_count(0)

        tab = tab_of(here, browser, "cleo", "controller")
        page = tab.page
        change, dialog = page.get_by_role("button", name="Change setpoint of pasteur"), page.locator("dialog")
        with page.context:
            tab.open("devices")
            change.click()
            expect(dialog).to_contain_text("Current value: 73 °C")
            page.get_by_label("New value (72 to 78 °C)").fill("74,5")
            agree(tab)
            expect(dialog).to_contain_text("with a decimal point")
            page.get_by_label("New value").fill("74.5")
            page.get_by_label("Note").fill("<b>cream</b>")
            tab.picture("change")
            assert agree(tab) == "hw values write pasteur setpoint 74.5 --expect 73"
            expect(page.get_by_role("log")).to_contain_text("Confirmed: setpoint of pasteur is 74.5 °C")
            tab.picture("change-devices")

            tab.open("dashboards/dairy")
            expect(page.locator(".tile", has=change)).to_contain_text("74.5")
            expect(page.locator(".note-mark")).to_contain_text("setpoint: 73 → 74.5 °C, <b>cream</b>")
            expect(page.get_by_role("button", name="Change")).to_have_count(1)
            tab.picture("change-dashboard")
            change.click()
            with socket.create_connection(("127.0.0.1", device.port)) as panel:  # a second writer
                panel.sendall(struct.pack(">HHHBBHH", 1, 0, 6, 1, 6, SETPOINT, 750))
                assert panel.recv(100)
            page.get_by_label("New value").fill("76")
            agree(tab)
            expect(dialog).to_contain_text("Refused: nothing was changed")
            expect(dialog).to_contain_text("instead of 74.5")
            assert not tab.errors()
        assert [write.values for write in device.writes()] == [[745], [750]]


@pytest.mark.slow
def test_a_second_change_need_not_wait_for_the_next_poll(browser: Browser) -> None:
    with libmodbus_server(holding={SETPOINT: 730}) as device, site() as here:
        here.up(stage_on(device.port).replace("/1\n", "/1?every=1h\n"))
        wait_until_writable(here)
        tab = tab_of(here, browser, "cleo", "controller")
        page = tab.page
        with page.context:
            tab.open("devices")
            for before, value in pairwise(["73", "74", "75", "76"]):
                page.get_by_role("button", name="Change setpoint of pasteur").click()
                page.get_by_label("New value").fill(value)
                assert agree(tab) == f"hw values write pasteur setpoint {value} --expect {before}"
                expect(page.get_by_role("log")).to_contain_text(f"Confirmed: setpoint of pasteur is {value} °C")
        assert [write.values for write in device.writes()] == [[740], [750], [760]]


@pytest.mark.slow
def test_a_change_is_written_once_or_not_at_all(browser: Browser) -> None:
    with libmodbus_server(holding={SETPOINT: 730}) as device, site() as here:
        here.up(stage_on(device.port))
        wait_until_writable(here)
        tab = tab_of(here, browser, "cleo", "controller")
        page = tab.page
        dialog = page.locator("dialog:not(.login)")

        def write(value: str, handle) -> None:
            page.get_by_role("button", name="Change setpoint of pasteur").dblclick()
            page.get_by_label("New value").fill(value)
            intercept(page, handle)
            dialog.get_by_role("button", name="Write", exact=True).dblclick()

        def lose_request_until_it_is_late(route: Route) -> None:
            wait_for(lambda: time.time() > route.request.post_data_json["not_after"], "the deadline")
            route.abort()

        def lose_response(route: Route) -> None:
            route.fetch()
            route.abort()

        def end_login(route: Route) -> None:
            here.hw("access", "rm", "cleo").good()
            route.continue_()

        with page.context:
            tab.open("devices")
            write("74", lose_request_until_it_is_late)
            expect(dialog).to_contain_text("Refused: nothing was changed")
            dialog.get_by_role("button", name="Close").click()
            write("75", lose_response)
            expect(page.get_by_role("log")).to_contain_text("Confirmed: setpoint of pasteur is 75 °C")
            write("76", end_login)
            expect(page.get_by_role("dialog", name="Log in")).to_contain_text("was not carried out")
        assert [entry.values for entry in device.writes()] == [[750]]
