"""The kinds of requests that the chart process answers besides charts."""

from typing import Any, Protocol

# Each class is imported at its first request, and takes the home.
KINDS = {
    "report": "headworks.historian.charts.report_jobs:ReportJobs",
    "search": "headworks.historian.search.jobs:SignalSearch",
}


class Responder(Protocol):
    """Requests take turns, so a long one returns `pending` after a time slice."""

    def respond(self, line: bytes) -> dict[str, Any]:
        """Start or continue the request in a line of JSON."""
