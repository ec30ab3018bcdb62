"""Waits for the work that a platform continues after a command has returned.

    here.hw("deploy", source).good()
    settle(here.home)                    # old releases are pruned now

Call `settle` before asserting that something is absent or unchanged, and before a fault that must not interrupt
background work. It covers every worker that uses `system.loop.tasks.repeat`, the notification outboxes and the members
of replicated services. It does not wait for timers, such as the delay before an alert.
"""

from pathlib import Path

from headworks.client import Client
from support.waiting import TIMEOUT_S, wait_for


def settle(*homes: Path, timeout_s: float = TIMEOUT_S) -> None:
    """Wait until these platforms have no background work left. A timeout names the remaining work."""

    def is_settled() -> bool:
        remaining = [f"{home}: {work}" for home in homes for work in pending_work(home)]
        assert not remaining, remaining
        return True

    wait_for(is_settled, "background work to finish", timeout_s=timeout_s)


def pending_work(home: Path) -> list[str]:
    """Describe the unfinished background work of a platform."""
    client = Client(home)
    services = client.call("GET", "/v1/replicated")["services"]
    background = client.call("GET", "/v1/debug/state")["background"]
    work = list(background["workers"])
    if background["notifications"]:
        work.append("notifications are unsent or unsaved")
    for service in services:
        lagging = [member for member in service["members"] if member["state"] != "synced"]
        work += [f"{service['name']}@{member['node']} is {member['state']}" for member in lagging]
    return work
