"""The console in Firefox: every page renders, updates live, and performs actions."""

import pytest

from support.browser import start_console
from support.firefox import firefox
from support.platform import running, service

PLACES = {
    "overview": "1 unit is healthy", "units": "Units", "unit/main%2Fpump": "pump", "logs": "Logs",
    "schedule": "Schedule", "topics": "Topics", "graph": "Graph", "apps": "Apps", "events": "Events",
    "health": "", "services": "Services",
}  # fmt: skip
PUMP = ["sh", "-c", "while ! [ -e open ]; do sleep 0.05; done; printf x; exec sleep 1000"]


@pytest.mark.slow
def test_every_page_works_in_firefox() -> None:
    with running() as platform, firefox() as browser:
        platform.apply(service("pump", PUMP, directory=str(platform.home)))
        platform.until_found("main/pump", "ready")
        browser.open(start_console(platform))
        browser.until("document.querySelector('#clock').textContent")
        for route, title in PLACES.items():
            browser.run(f"location.hash = '#/{route}', 1")
            browser.until(f"document.querySelector('main:not([aria-busy]) h1')?.textContent.startsWith('{title}')")
            browser.until("document.querySelector('main .panel')")

        browser.run("location.hash = '#/unit/main%2Fpump', 1")
        browser.until("document.querySelector('.log .none')")  # it has printed nothing
        (platform.home / "open").touch()
        browser.until("document.querySelector('.log .line code')?.textContent === 'x'")

        old = platform.instance("main/pump")["run"]
        browser.run("[...document.querySelectorAll('main button')].find(one => one.textContent === 'Restart').click()")
        browser.until("document.querySelector('dialog button.first:enabled')")
        browser.run("document.querySelector('dialog button.first').click()")
        platform.until_other_run("main/pump", old)
        browser.until("document.querySelector('#notices').textContent.includes('pump restarted')")
        assert browser.errors == []
