"""The status page: current problems on one page without scripts, for a wall display or an iframe.

It is read-only, and shows the names and states of units but no output. With `frames` in `console:` it needs no login,
since browsers send no cookies from a cross-site frame. All other pages forbid framing (`guard.py`).
"""

import asyncio
import time
from collections.abc import Iterable, Sequence
from datetime import datetime
from html import escape
from typing import Any
from zoneinfo import ZoneInfo

from starlette.responses import Response

from headworks.client import Client
from headworks.errors import Error
from headworks.names import EVERY, short, short_names

REFRESH_S = 10
CACHE_TTL_S = 5.0  # cache lifetime, which bounds the load from any number of displays
POLICY = "default-src 'none'; style-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors "
PAGE = """<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="refresh" content="{refresh}">
<title>{title}</title>
<link rel="icon" href="{icon}.svg">
<link rel="stylesheet" href="console.css">
</head>
<body class="status">
<main>
<h1 class="{look}">{title}</h1>
<ul class="panel plain">{rows}</ul>
<p class="soft small">{platform}, {at}</p>
</main>
</body>
</html>
"""


class StatusPage:
    """Renders the page, and caches it for all displays."""

    def __init__(self, client: Client, frames: Sequence[str], zone: str) -> None:
        self._client, self._zone = client, ZoneInfo(zone)
        self._headers = {"content-security-policy": POLICY + (" ".join(frames) or "'none'")}
        self._html = ""
        self._built_at = float("-inf")
        self._building = asyncio.Lock()

    async def answer(self) -> Response:
        """Serve the page, rebuilding it if the cached copy is stale."""
        async with self._building:
            if time.monotonic() - self._built_at >= CACHE_TTL_S:
                self._html = await asyncio.to_thread(self._build)
                self._built_at = time.monotonic()
        return Response(self._html, headers=self._headers, media_type="text/html; charset=utf-8")

    def _build(self) -> str:
        try:
            platform = self._client.call("GET", "/v1/platform", node=EVERY)
            report = self._client.call("GET", "/v1/problems", node=EVERY)
        except Error:
            return self._page("The platform is not responding", [("Units keep running.", "")], "Headworks")
        platform_rows = [
            (entry["node"], "is unreachable") for entry in report.get("unreachable", ()) if not entry.get("edge")
        ]
        platform_rows += [
            _platform_row(problem) for problem in report["platform"] if not problem.get("id", "").startswith("node:")
        ]
        units, unhealthy = sum(platform["counts"].values()), report["unmet"] if report["count"] else 0
        name = f"{platform['platform'] or 'Headworks'} on {platform['host']}"
        is_deploying = report["unmet"] and not unhealthy  # which supersedes the failure of an earlier deployment
        superseded = sum(problem.get("kind") == "deployment" for problem in report["platform"]) if is_deploying else 0
        if not unhealthy and len(platform_rows) == superseded:
            if report["unmet"]:
                return self._page("Deployment in progress", [], name)
            return self._page(f"All {units} units are healthy" if units else "No units yet", [], name)
        title = f"{unhealthy} of {units} units with problems" if unhealthy else "Platform problem"
        rows = platform_rows + [_row(entry) for entry in report["problems"]]
        return self._page(title, rows, name)

    def _page(self, title: str, rows: Iterable[tuple[str, str]], platform: str) -> str:
        items = [f"<li><b>{escape(name)}</b> <span>{escape(state)}</span></li>" for name, state in rows]
        now = datetime.now(self._zone)
        return PAGE.format(
            refresh=REFRESH_S,
            title=escape(title),
            icon="icon-problem" if items else "icon",
            look="bad" if items else "good",
            rows="".join(items),
            platform=escape(platform),
            at=f"{now.day} {now:%b %Y %H:%M:%S %Z}",
        )


def _platform_row(problem: dict[str, Any]) -> tuple[str, str]:
    """The text of a condition may quote logs, so this page shows only the ID, except for those of the machine."""
    if problem.get("fault"):
        return problem["fault"], "platform fault"
    if problem.get("kind", "") in ("", "machine", "store", "cluster-store", "topics", "damage", "health", "node"):
        return problem["text"], ""
    return short_names(problem["id"]), "needs attention"


def _row(problem: dict[str, Any]) -> tuple[str, str]:
    waiting = problem["waiting_count"]
    more = f"; {waiting} dependent {'unit is' if waiting == 1 else 'units are'} waiting" if waiting else ""
    return short(problem["instance"]), f"{problem['found']}{more}"
