"""Renders a scene as lines of the screen. Pure.

Only visible rows are rendered, so a thousand units cost no more than twenty. See also `layout.py` and `panes.py`.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from headworks.cli.text import STATE_COLOURS, Display, cells, cut, elide_middle
from headworks.cli.top.layout import Text, divide
from headworks.cli.top.listing import about
from headworks.cli.top.model import FULL, LIST, PANE, Choice, PlatformState, Row, Scene
from headworks.cli.top.panes import pane
from headworks.client.responses import UnitShape
from headworks.foundation.control_characters import one_line, plain
from headworks.foundation.durations import span
from headworks.foundation.sizes import pluralize, size
from headworks.names import short
from headworks.operations.times import clock

WIDE, NARROW, TINY = 100, 56, 34  # minimum widths for showing usage, times and reasons
NAME_MIN, NAME_SHARE = 12, 3
STATE_WIDTH = 11
SIGNS = {
    **dict.fromkeys(("ready", "done", "reloading"), "●"),
    **dict.fromkeys(("starting", "stopping", "waiting", "skipped"), "◆"),
    "inactive": "○",
}
TROUBLE = "▲"
ASCII = str.maketrans("●◆○▲─…·“”↑↓✗‹›", '*=-!-~-""^vx<>')  # for terminals without these characters

# The widths of the right-aligned columns that follow the state.
MEASURES = {"for": 7, "restarts": 9, "cpu": 8, "memory": 8}


class Frame(NamedTuple):
    """The lines of the screen, and the index of the first visible list row."""

    lines: list[str]
    top: int


def render_frame(scene: Scene, display: Display) -> Frame:
    """Render the whole screen, filling its height and never exceeding its width."""
    parts = divide(scene)
    rows, top = _list(scene, parts.rows, display)
    lines = [
        _title(scene, display),
        *(_text(text, scene, display) for text in parts.warnings),
        *rows,
        *pane(scene, parts.pane, display),
        *(_text(text, scene, display) for text in parts.below),
        _keys(scene, display),
    ]
    lines = lines[: scene.lines] if scene.lines > 1 else lines[:1]
    return Frame([line.translate(ASCII) for line in lines] if scene.is_ascii else lines, top)


def _text(line: Text, scene: Scene, display: Display) -> str:
    return display.paint(cut(f" {one_line(line.text)}", scene.columns), line.colour)


# --- the title


def _title(scene: Scene, display: Display) -> str:
    """The platform's name, a summary of its problems, and the time, as far as they fit."""
    platform, width = scene.platform, scene.columns
    name = f" {platform.name or 'headworks'} "
    title = f"\x1b[1;7m{cut(name, width)}\x1b[0m"
    width -= cells(title)
    for text, colour in _summary(platform):
        if len(text) + 2 <= width:
            title += "  " + display.paint(text, colour)
            width -= len(text) + 2
    now = clock(display.now, now=display.now)
    return title + " " * (width - len(now)) + display.paint(now, "dim") if width > len(now) else title


def _summary(platform: PlatformState) -> list[tuple[str, str]]:
    count = platform.problems.get("count", 0) + len(platform.problems.get("platform", ()))
    healthy = sum(unit.get("ok", True) for unit in platform.units.values())
    total = pluralize(len(platform.units), "unit")
    parts = [(pluralize(count, "problem"), "red")] if count else []
    parts.append((f"{healthy} of {total} healthy" if healthy < len(platform.units) else f"{total} healthy", ""))
    if platform.health.get("enabled"):
        state = platform.health["state"]
        unhealthy = [part["name"] for part in platform.health["parts"] if part["state"] in ("degraded", "failed")]
        busy = [part["name"] for part in platform.health["parts"] if part.get("transient")]
        unhealthy = [name for name in unhealthy if name not in busy] or busy
        parts.append((f"health {state}{': ' if unhealthy else ''}{', '.join(unhealthy)}", STATE_COLOURS.get(state, "")))
    if platform.host:
        parts.append((f"on {platform.host}", "dim"))
    return parts


# --- the list


def _list(scene: Scene, height: int, display: Display) -> tuple[list[str], int]:
    """The visible rows of the list, scrolled to include the selected instance."""
    choice, rows = scene.choice, scene.rows
    if height < 1:
        return [], choice.top
    columns = _columns(scene)
    head = [_head(scene, columns, display)] if height > 1 else []
    height -= len(head)
    top = min(choice.top, max(0, len(rows) - height))
    at = next((number for number, row in enumerate(rows) if row.name and row.name == choice.selected), None)
    if at is not None:
        above = 1 if at and not rows[at - 1].name and height > 1 else 0  # its heading
        below = 1 if at + 1 < len(rows) and not rows[at + 1].name and height > 2 else 0  # its advice
        top = min(max(top, at + below - height + 1), at - above)
    lines = [_row(scene, row, columns, display) for row in rows[top : top + height]]
    if not rows:
        lines = [" no unit matches the filter" if choice.filter else " no units yet; run `hw up DIRECTORY`"]
    lines = [cut(line, scene.columns) for line in [*head, *lines]]
    return [*lines, *[""] * (height + len(head) - len(lines))], top


def _columns(scene: Scene) -> dict[str, int]:
    """The columns that fit, with their widths; 0 means the rest of the line."""
    width, order = scene.columns, scene.choice.order
    longest = max((len(short(row.name)) for row in scene.rows if row.name), default=0)
    widths = {"name": min(max(longest, NAME_MIN), max(NAME_MIN, width // NAME_SHARE)), "state": STATE_WIDTH}
    for name, column_width in MEASURES.items():
        if width >= WIDE or name == order or (name == "for" and width >= NARROW):
            widths[name] = column_width
    return {**widths, "info": 0} if width >= TINY else widths


def _head(scene: Scene, columns: Mapping[str, int], display: Display) -> str:
    choice = scene.choice
    titles = {"name": "UNIT", "info": "INFORMATION"}
    headers = {name: titles.get(name, name.upper()) + ("↓" if name == choice.order else "") for name in columns}
    if choice.filter or choice.typing == "filter":
        count = sum(bool(row.name) for row in scene.rows)
        headers["info"] = f"/{choice.filter}  {count} of {pluralize(len(scene.platform.units), 'unit')}"
    return display.paint("  " + _align_cells(headers, columns), "dim")


def _row(scene: Scene, row: Row, columns: Mapping[str, int], display: Display) -> str:
    """Render an instance or a line of text."""
    choice, platform = scene.choice, scene.platform
    if not row.name:
        return display.paint(f" {one_line(row.text)}", row.colour)
    unit = platform.units[row.name]
    state = unit["found"]
    content = {
        "name": elide_middle(short(row.name), columns["name"]),
        "state": display.paint(f"{SIGNS.get(state, TROUBLE)} {state}", STATE_COLOURS.get(state, "")),
        **_metric_cells(unit, display),
        "info": one_line(row.text) or about(platform, row.name, display),
    }
    is_selected = row.name == choice.selected
    line = f"{'>' if is_selected else ' '}{'+' if row.name in choice.marked else ' '}" + _align_cells(content, columns)
    if not is_selected:
        return line
    line = cut(plain(line), scene.columns)
    style = "7" if choice.focus == LIST else "1"
    return f"\x1b[{style}m{line}{' ' * (scene.columns - cells(line))}\x1b[0m"


def _metric_cells(unit: UnitShape, display: Display) -> dict[str, str]:
    since, cpu = unit.get("since_at") or unit.get("started_at"), unit.get("cpu_percent")
    return {
        "for": "" if since is None else age_in_one_unit(display.now - since),
        "restarts": str(unit.get("restarts") or ""),
        "cpu": f"{cpu:.1f} %" if cpu is not None and unit["pid"] else "",
        "memory": size(unit["rss_bytes"]) if unit.get("rss_bytes") else "",
    }


def age_in_one_unit(seconds: float) -> str:
    """Format an age as `12 s` or `3 min`. It is short and changes rarely, so that rows are rarely redrawn."""
    return " ".join(span(seconds).split()[:2]) if seconds >= 1 else "0 s"


def _align_cells(content: Mapping[str, str], columns: Mapping[str, int]) -> str:
    parts = []
    for name, width in columns.items():
        text = cut(content[name], width) if width else content[name]
        space = " " * (width - cells(text))
        parts.append(space + text if name in MEASURES else text + space)
    return "  ".join(parts)


# --- the keys


def _keys(scene: Scene, display: Display) -> str:
    """The hints for the currently available keys, most important first."""
    text = _hints(scene.choice, scene.footer)
    return display.paint(cut(f" {text}", scene.columns), "bold" if scene.choice.typing else "dim")


def _hints(choice: Choice, footer: str) -> str:
    if choice.typing == "filter":
        return f"filter: {choice.filter}_   Enter apply, Esc clear"
    if choice.typing:
        return f"search output: {choice.find}_   Enter apply, Esc clear"
    if choice.question is not None:
        return "y  confirm   any other key  cancel"
    if choice.menu:
        return "press a letter, or any other key to close"
    if choice.has_help:
        return f"{footer}   any other key to close"
    keys: Sequence[str] = ("? keys", "↑↓ select", "/ filter", "Enter output", "w why", "a actions")
    if choice.focus in (PANE, FULL):
        keys = ("Esc back", "↑↓ PgUp PgDn scroll", "End follow", "/ search", "? keys")
    return "   ".join([footer, *keys])
