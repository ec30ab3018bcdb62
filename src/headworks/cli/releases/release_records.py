"""The part of `hw releases` that lists the records which the stages of each release have processed."""

from collections.abc import Sequence

from headworks.cli.context import CliContext, missing_nodes
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.errors import Error
from headworks.names import EVERY, on_node
from headworks.operations.times import clock

PATH = "/v1/releases/records"
ROWS_MAX, RANGES_MAX = 20, 3  # --json has all
_RESULTS = {"redone": "processed again", "reported": "incident", "repaired": "repaired"}


def fetch_records(cli: CliContext, app: str) -> list[Answer]:
    """The entries from all nodes; none if the platform is down. An app without stages waits for no other node."""
    client = cli.client().at_once()
    try:
        if not client.call("GET", PATH, app=app)["has_stages"]:
            return []
        response = client.call("GET", PATH, app=app, node=EVERY)
    except Error:
        return []
    if missing := response.get("unreachable"):
        cli.message(f"some records may not be listed: {missing_nodes(missing)}", "yellow")
    return list(response["records"])


def records_table(records: Sequence[Answer], display: Display) -> list[str]:
    """The newest entries, after a blank line."""
    if not records:
        return []
    rows = [
        [
            entry["name"],
            on_node(entry["stage"], ",".join([*entry["earlier_nodes"], entry["node"]])),
            clock(entry["began_at"], now=display.now),
            _ranges(entry),
            entry["target"],
            ", ".join(filter(None, ("written" if entry["has_output"] else "none", _RESULTS.get(entry["state"])))),
        ]
        for entry in records[-ROWS_MAX:]
    ]
    return ["", *columns(["RELEASE", "STAGE", "SINCE", "RECORDS", "TARGET", "RESULTS"], rows, display)]


def _ranges(entry: Answer) -> str:
    ranges = [f"{at['partition']}@{at['start']}..{'' if at['end'] is None else at['end']}" for at in entry["ranges"]]
    return f"{entry['source']} {', '.join(ranges[:RANGES_MAX])}{', …' if ranges[RANGES_MAX:] else ''}"
