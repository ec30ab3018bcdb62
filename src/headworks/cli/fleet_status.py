"""The table of `hw node status`."""

from headworks.cli.text import Display, columns
from headworks.client.responses import Fleet, FleetRelease
from headworks.foundation.control_characters import one_line
from headworks.foundation.durations import span


def fleet_view(response: Fleet, display: Display) -> list[str]:
    """Render `hw.fleet/1`: a row for each node, followed by the errors of failed releases."""
    if not response["nodes"]:
        return ["this platform has a single node; run `hw node invite` to add another"]
    rows, errors = [], []
    for node in response["nodes"]:
        contact = _age(node["last_contact_at"], display.now)
        backlog = "unknown" if node["backlog"] is None else f"{node['backlog']:,}"
        releases = ", ".join(map(_release, node["apps"])) or "-"
        rows.append([node["name"], node["state"], contact, one_line(node["version"]) or "-", backlog, releases])
        errors += [f"{app['app']} on {node['name']}: {one_line(app['error'])}" for app in node["apps"] if app["error"]]
    return [*columns(["NODE", "STATE", "LAST CONTACT", "VERSION", "BACKLOG", "RELEASES"], rows, display), *errors]


def _age(at: float | None, now: float) -> str:
    return "unknown" if at is None else "now" if now - at < 2 else f"{span(round(now - at))} ago"


def _release(app: FleetRelease) -> str:
    change = "pending" if app["release"] != app["desired"] else ""
    change = "failed" if app["error"] else change
    subject = app["desired"] or ("preparation" if app["error"] else "removal")
    return " ".join(filter(None, [app["app"], app["release"], change and f"({subject} {change})"]))
