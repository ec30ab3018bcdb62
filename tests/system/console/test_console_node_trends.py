"""Two edge nodes have a device with the same key. The console of their server keeps them apart."""

import csv

import pytest
from playwright.sync_api import Browser, expect

from headworks.client import Client
from support.browser import new_tab
from support.machines import machines
from support.modbus import modbus_server
from support.ports import free_port
from support.tunnels import wait_for_tunnel, with_openssh
from support.waiting import wait_for

APP = """
version: 2
app: field
topics: {buffer: {}}
classes:
  station: {node: {every: {role: edge}}, upgrade: {healthy_for: 0s}}
stages:
  pumps:
    class: station
    from: modbus://*?every=1s
    hosts: csv:stations.csv?node_column=station
    fields: {level: input 10 int16}
    to: buffer
  uplink: {class: station, from: buffer, to: "shared:readings"}
"""
ROWS = "station,name,host,unit_id\nnorth,tank,127.0.0.1:{0},1\nsouth,tank,127.0.0.1:{0},2\n"
EDGES = ("north", "south")
NAMES = ["tank.level @north", "tank.level @south"]


@pytest.mark.slow
def test_equal_keys_of_two_nodes_are_two_signals(browser: Browser) -> None:
    port = free_port()
    with with_openssh(), modbus_server(port), machines("hub", *EDGES, edges=EDGES) as (hub, *_):
        platform = hub.folder / "platform.yaml"
        platform.write_text(f"{platform.read_text()}\ntopics: {{readings: {{per_node: true}}}}\n")
        hub.hw("apply").good()
        for node in EDGES:
            wait_for_tunnel(hub, node)
        (app := hub.root / "field").mkdir()
        (app / "app.yaml").write_text(APP)
        (app / "stations.csv").write_text(ROWS.format(port))
        hub.hw("deploy", str(app), timeout_s=300).good()
        hub.hw("console").good()
        client = Client(hub.home)

        def states() -> list[str]:
            return [item["state"] for item in client.call("GET", "/v1/signals?node=every&search=level")["signals"]]

        wait_for(lambda: states() == ["good"] * 2, "both signals")
        tab = new_tab(browser, client.call("POST", "/v1/console/access", {"role": "operator"})["url"])
        page, figure = tab.page, tab.page.get_by_role("figure")
        tab.open("trends")
        for node in EDGES:
            page.get_by_role("searchbox", name="Search signals").fill(f"level {node}")
            page.get_by_role("checkbox", name=node).check()
        page.keyboard.press("Escape")
        for level, name in enumerate(NAMES, 1):
            expect(page.get_by_role("row", name=name).locator("[data-name=max]")).to_have_text(str(level))
        expect(figure).not_to_contain_text("unknown interval")

        page.get_by_role("button", name="Export").click()
        with page.expect_download() as download:
            page.get_by_role("button", name="Download").click()
        heading, *rows = csv.reader(download.value.path().read_text(encoding="utf-8-sig").splitlines())
        assert heading[1:] == [*NAMES, "coverage", "uncertain"]
        assert [{float(row[column]) for row in rows if row[column]} for column in (1, 2)] == [{1}, {2}]

        page.get_by_role("button", name="Add note").click()
        page.get_by_role("textbox", name="Note").fill("Float stuck")
        page.get_by_role("dialog").get_by_role("checkbox", name="north").uncheck()
        page.get_by_role("dialog").get_by_role("button", name="Save").click()
        expect(page.get_by_role("list", name="Notes and alarms")).to_contain_text("Float stuck")
        page.get_by_role("button", name=f"Remove {NAMES[1]}").click()
        expect(page.locator("main")).not_to_contain_text("Float stuck")

        tab.open("topics/readings?chart=value.level&where=value.level>0")
        expect(figure.locator(".legend")).to_have_text("tank @northtank @south")
        assert not tab.errors()
        page.context.close()
