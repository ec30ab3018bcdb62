"""The console treats an offline edge node as a normal state."""

import pytest
from playwright.sync_api import Browser, expect

from support.browser import new_tab
from support.machines import machines, power_off
from support.tunnels import wait_for_tunnel, with_openssh


@pytest.mark.slow
def test_an_offline_edge_node_is_not_a_problem(browser: Browser) -> None:
    with with_openssh(), machines("main", "north", edges=["north"]) as (main, north):
        north.up("services: {collect: {command: [sleep, 1d]}}")
        wait_for_tunnel(main, "north")
        tab = new_tab(browser, main.hw("console", "--viewer").good().out.strip())
        tab.open("units")
        row = tab.page.get_by_role("row", name="collect")
        expect(row).to_contain_text("ready")
        power_off(north)
        expect(row.locator(".state.idle")).to_have_text("offline")
        tab.page.get_by_role("link", name="Overview", exact=True).click()
        expect(tab.page.locator(".nodes .state.idle")).to_have_text("offline")
        expect(tab.page.locator(".facts")).to_contain_text("With problems0")
        tab.picture("edge-offline")
        expect(tab.page.locator("#notes .banner")).to_have_count(0)
        expect(tab.page.locator("main")).not_to_contain_text("timed out")
        expect(tab.page.locator("h1")).to_contain_text("north is offline")
        tab.page.context.close()
        assert not tab.errors()
