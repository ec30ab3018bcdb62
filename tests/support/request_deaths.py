"""Sends requests while the system process is killed at failpoints (headworks/host/failpoints.py), and checks them.

Used by tests/faults/system_process/test_request_deaths.py and benchmarks/deaths.py.
"""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path

import msgspec

from headworks.model.specs import Ready, Restart
from headworks.model.state import Request
from support.platform import Platform, service, task
from support.streams import read_all
from support.waiting import wait_for

# Each is a separate commit: recording a request, spawning, starting and ending its run, and closing the request.
POINTS = (
    *(f"{point}:{number}" for number in (1, 2, 3, 4) for point in ("before_commit", "after_commit")),
    "after_spawn",
)


@dataclass(frozen=True, slots=True)
class Outcome:
    """The ids of all requests, and of those that violated the guarantee."""

    asked: list[str]
    lost: list[str]
    doubled: list[str]


def ask_while_it_dies(platform: Platform, points: Sequence[str]) -> Outcome:
    """Crash at each failpoint in turn while clients request runs and restarts."""
    diary = platform.home / "diary"
    command = f"echo web >> {diary}; exec sleep 1000"
    platform.apply(
        task("job", ["/bin/sh", "-c", f'echo "$${{HEADWORKS_REQUEST%% *}}" >> {diary}']),
        service("web", ["/bin/sh", "-c", command], ready=Ready(kind="spawned"), restart=Restart(burst=1000)),
    )
    platform.until_found("web", "ready")
    failpoints = platform.home / "runtime/system/die_at"
    failpoints.write_text("\n".join(points))
    platform.kill_system()  # every successor but the last has a failpoint
    asked: list[str] = []
    while failpoints.exists():
        asked.append(_ask(platform, len(asked)))

    def over() -> dict[str, Request]:
        requests = _journal(platform.home)
        return requests if all(requests[id].status != "open" for id in asked) else {}

    ends = wait_for(over, "the end of all requests")
    runs = Counter(diary.read_text().split())
    jobs = [id for id in asked if ends[id].verb == "run"]
    restarts = [id for id in asked if ends[id].verb != "run"]
    lost = [id for id in asked if ends[id].status != "done" or (id in jobs and not runs[id])]
    doubled = [id for id in jobs if runs[id] > 1]
    if runs["web"] != 1 + len(restarts):
        (lost if runs["web"] <= len(restarts) else doubled).append("web")
    return Outcome(asked, lost, doubled)


def _ask(platform: Platform, number: int) -> str:
    """Retry a request until it is accepted, and wait until it finishes or the system process dies."""
    verb, target = ("run", "job") if number % 2 == 0 else ("restart", "web")
    body = {"id": f"r{number}", "verb": verb, "targets": [target]}
    wait_for(lambda: platform.call("POST", "/v1/requests", body)[0] == 202, "the request to be taken")
    with suppress(OSError, HTTPException):
        platform.call("GET", f"/v1/requests/r{number}?wait=60")
    return f"r{number}"


def _journal(home: Path) -> dict[str, Request]:
    """The final state of every request. None may be closed twice."""
    requests: dict[str, Request] = {}
    for record in read_all(home / "runtime/system/requests"):
        request = msgspec.json.decode(record.value or b"", type=Request)
        assert request.id not in requests or requests[request.id].status == "open", f"{request.id} was closed twice"
        requests[request.id] = request
    return requests
