"""The one list behind the overview and the badge: all open alerts, and the problems that are not alerts yet.

A flood may have thousands of entries, so the console filters and paginates it, and tabs share the requests to the
platform. Entries are those of `GET /v1/alerts?all=1`. One without `raised_at` is younger than `alerts.after`, and that
of a unit has its explanation from `GET /v1/problems` in `problem`.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from math import inf
from typing import Annotated, Any, Literal

import msgspec

from headworks.console.platform_calls import OK, SharedAnswers
from headworks.console.secret_filter import SecretFilter
from headworks.errors import Unavailable
from headworks.model.alarms.search import alert_line
from headworks.model.health.conditions import Kind
from headworks.model.search import Search
from headworks.names import EVERY, on_node, split_node, unit_of

POLL_S = 5.0
ENTRIES_MAX = 1000  # in one response
Entry = dict[str, Any]
_RANKS = {"critical": 0, "warning": 1, "info": 2}
_FILTERS: dict[str, Callable[[Entry], bool]] = {
    "all": lambda entry: True,
    "critical": lambda entry: entry["severity"] == "critical",
    "unacknowledged": lambda entry: not (entry.get("taken_by") or entry.get("silence")),
    "silenced": lambda entry: bool(entry.get("silence")),
}


class AlertQuery(msgspec.Struct, frozen=True):
    """`filter` has search terms, and `keys` selects alerts by device or ID."""

    filter: str = ""
    show: Literal["all", "critical", "unacknowledged", "silenced"] = "all"
    keys: frozenset[str] = frozenset()
    offset: Annotated[int, msgspec.Meta(ge=0)] = 0
    limit: Annotated[int, msgspec.Meta(ge=1, le=ENTRIES_MAX)] = ENTRIES_MAX

    def select(self, entries: Iterable[Entry]) -> list[Entry]:
        """The entries that pass all filters."""
        search = Search(self.filter)
        shown = [entry for entry in entries if _FILTERS[self.show](entry) and self._has_key(entry)]
        return [entry for entry in shown if search.matches(alert_line(entry))] if search else shown

    def _has_key(self, entry: Entry) -> bool:
        return not self.keys or not self.keys.isdisjoint(
            (entry.get("key", ""), entry["about"], (entry.get("reading") or {}).get("key"))
        )


class AlertList:
    """The latest list. It is redacted before it is searched."""

    def __init__(self, responses: SharedAnswers, secrets: SecretFilter, on_load: Callable[[], None]) -> None:
        self._responses, self._secrets, self._on_load = responses, secrets, on_load
        self._entries: list[Entry] = []
        self._ended: list[Entry] = []  # without an acknowledgement
        self._report: dict[str, Any] = {}
        self._loaded_at = -inf
        self.counts: dict[str, int] | None = None
        self.blocked_stages: dict[str, str] = {}  # the reason, by instance

    async def load(self, age_s_max: float = 0.0) -> None:
        """Reload the list, unless it is recent enough."""
        if time.monotonic() - self._loaded_at < age_s_max:
            return
        await self._secrets.refresh()
        listing, report = await asyncio.gather(self._get("/v1/alerts?all=1"), self._get(f"/v1/problems?node={EVERY}"))
        self._entries = merge_entries(listing["alerts"], report)
        self._ended = listing.get("ended", [])
        self._report = {name: value for name, value in report.items() if name not in ("problems", "platform")}
        self._report["waiting"] = sum(problem["waiting_count"] for problem in report["problems"])
        self._loaded_at = time.monotonic()
        self.counts = {name: sum(map(matches, self._entries)) for name, matches in _FILTERS.items()}
        blocked = (problem for problem in report["platform"] if problem["kind"] == Kind.STAGE)
        self.blocked_stages = {problem["id"].partition(":")[2]: problem["text"] for problem in blocked}
        self._on_load()

    async def page(self, query: AlertQuery) -> dict[str, Any]:
        """One page of the matching entries; the last one if the list has shrunk below `offset`."""
        await self.load(3 * POLL_S if query.keys else 0.0)  # devices and dashboards rely on the badge's polling
        matching = query.select(self._entries)
        offset = min(query.offset, max(0, len(matching) - 1) // query.limit * query.limit)
        ended = [] if query.keys else query.select(self._ended)
        return {
            "ended": ended[: query.limit],
            "ended_total": len(ended),
            "alerts": matching[offset : offset + query.limit],
            "offset": offset,
            "total": len(matching),
            "counts": self.counts,
            "report": self._report,
        }

    async def _get(self, target: str) -> dict[str, Any]:
        status, body = await self._responses.get(target)
        if status != OK:
            raise Unavailable(f"cannot list the alerts: the platform returned HTTP status {status}")
        return msgspec.json.decode(self._secrets.body(body), type=dict[str, Any])


def merge_entries(alerts: list[Entry], report: dict[str, Any]) -> list[Entry]:
    """List each cause once, by severity, with silenced alerts last. Ties keep the platform's order."""
    entries = {alert["about"]: alert for alert in alerts}
    for entry in _problem_entries(report):
        entries[entry["about"]] = entry | entries.get(entry["about"], {}) | {"text": entry["text"]}  # the current one
    return sorted(
        entries.values(),
        key=lambda entry: (bool(entry.get("silence")), _RANKS.get(entry["severity"], 0), bool(entry.get("taken_by"))),
    )


def _problem_entries(report: dict[str, Any]) -> Iterator[Entry]:
    for problem in report["problems"]:
        instance, node = split_node(problem["instance"])
        yield {
            "about": on_node(unit_of(instance), node),
            "text": problem["because"][0],
            "kind": Kind.UNIT,
            "severity": "critical" if problem["found"] == "failed" else "warning",
            "since_at": problem["since_at"],
            "problem": problem,
        }
    for problem in report["platform"]:
        if problem["kind"] != Kind.RULE:  # alarms are alerts at once, and the conditions summarize a flood
            yield {
                "about": problem["id"] or problem["text"],
                "text": problem["text"],
                "kind": problem["kind"],
                "severity": "critical" if problem["failed"] else "warning",
                "fix": problem["fix"],
                "command": problem["try"],
            }
