"""Status, `hw why`, the console's problem list and alerts reflect the state that real nodes report."""

import asyncio
from collections.abc import Iterator

import pytest

from headworks.client import Client
from headworks.console.status_page import StatusPage
from support.cli import SLEEPER, Site
from support.machines import machines
from support.waiting import wait_for

APP = """
version: 2
app: {app}
release: "{release}"
services:
  web: {{command: [sh, -c, "{check} && exec sleep 86400"],
    ready: {{alive: 1s}}, upgrade: {{healthy_for: 200ms}}, {keys}}}
"""
PROMPT_ALERTS = "alerts: {after: 200ms}\n"


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Site]]:
    with machines("first", "spare") as sites:
        for site in sites:
            site.up(SLEEPER + PROMPT_ALERTS)
        yield sites


def deploy(site: Site, app: str, release: str, keys: str, check: str = "true") -> None:
    (site.root / app).mkdir(exist_ok=True)
    (site.root / app / "app.yaml").write_text(APP.format(app=app, release=release, keys=keys, check=check))
    site.hw("deploy", str(site.root / app)).good()


def write_secret(site: Site, name: str) -> None:
    (site.home / "secrets").mkdir(mode=0o700, exist_ok=True)
    (site.home / "secrets" / name).touch(mode=0o600)
    (site.home / "secrets" / name).write_text("correct horse")


def output(site: Site, *arguments: str) -> str:
    return " ".join(site.hw(*arguments).out.split())


def alerts(site: Site) -> set[str]:
    return {alert["about"] for alert in Client(site.home).call("GET", "/v1/alerts")["alerts"]}


def assert_reported(site: Site, text: str, unit: str, alert: str) -> None:
    wait_for(lambda: text in output(site, "status"), text)
    status = site.hw("status")
    assert status.code == 3 and "all healthy" not in status.out
    assert text in output(site, "why", unit)
    problems = Client(site.home).call("GET", "/v1/problems", node="every")["platform"]
    assert sum(text in problem["text"] for problem in problems) == 1
    wait_for(lambda: text in output(site, "health"), "the health report")
    wait_for(lambda: alert in alerts(site), alert)


def wait_until_healthy(site: Site) -> None:
    wait_for(lambda: site.hw("status").code == 0, "a healthy status")
    wait_for(lambda: not any(about.startswith("faults:") for about in alerts(site)), "the alerts to resolve")


def test_a_node_without_a_secret_is_reported_and_takes_over_once_it_has_it(nodes: list[Site]) -> None:
    first, spare = nodes
    write_secret(first, "pw")
    first.hw("node", "label", "first", "role=web").good()
    deploy(first, "sec", "1", 'node: {role: web}, env: {P: "${secret:pw}"}')
    first.hw("status").good()
    first.hw("node", "label", "spare", "role=web").good()
    assert_reported(first, "node spare cannot take over sec 1", "sec/web", "faults:standby:sec:spare")
    public_page = asyncio.run(StatusPage(Client(first.home), (), "UTC").answer()).body
    assert b"standby:sec:spare" in public_page and b"app.yaml" not in public_page

    first.hw("node", "label", "first", "role=other").good()
    wait_for(lambda: "web" not in first.units(), "the instance to leave its node")
    assert_reported(first, "spare could not prepare the release", "web", "faults:missing:sec")
    assert "spare 0" in output(first, "app", "ls")

    write_secret(spare, "pw")
    wait_until_healthy(first)
    spare.until("web", "ready")
    first.hw("app", "rm", "sec").good()


@pytest.mark.slow
def test_a_node_that_stays_on_an_old_release_is_reported(nodes: list[Site]) -> None:
    first, spare = nodes
    deploy(first, "shop", "v1", "node: every")
    spare.hw("down").good()
    (spare.home / "breaks-v2").touch()
    deploy(first, "shop", "v2", "node: every", "test ! -e $HEADWORKS_HOME/breaks-v2")
    spare.hw("up", "-d").good()
    wait_for(lambda: "then run `hw upgrade shop v2`" in output(first, "status"), "the upgrade to fail")
    text = "node spare runs shop v1 instead of v2: "
    for site in nodes:
        assert_reported(site, text, "shop/web", "faults:outdated:shop:spare")
    assert "first 1, spare 1 (v1)" in output(first, "app", "ls") and text in output(spare, "versions")
    history = spare.hw("releases", "shop", "--json").json["releases"]
    assert {release["name"]: release["nodes"] for release in history} == {"v1": ["spare"], "v2": ["first"]}
    assert first.hw("status", "shop/web").code == 3 and first.hw("status", "sleeper").code == 0
    waited = first.hw("upgrade", "shop", "--wait")
    assert waited.code == 1 and text in waited.err

    (spare.home / "breaks-v2").unlink()
    first.hw("upgrade", "shop", "v2").good()
    wait_until_healthy(first)


def test_an_unreachable_store_is_unhealthy(nodes: list[Site]) -> None:
    first, spare = nodes
    first.hw("down").good()
    assert_reported(spare, "has been unavailable for", "sleeper", "store:shared")
    status = spare.hw("status", "--node", "spare")  # without the unreachable node, which is a problem of its own
    assert status.code == 3 and "the cluster store is unreachable" in status.out
