"""The screen layout: title, warnings, unit list, lower pane, a confirmation or notices, and key hints. Pure.

On a small screen the lower pane is dropped first, then headers and warnings. The list, confirmations and key hints
always remain.
"""

from typing import NamedTuple

from headworks.cli.context import cannot_write
from headworks.cli.text import wrap_line
from headworks.cli.top import actions
from headworks.cli.top.model import FULL, LIST, Scene
from headworks.operations.times import clock

SMALL_LINES = 9  # with fewer lines between title and key hints, there is no lower pane
LOWER_SHARE = 3  # the pane gets at least a third of those lines
NOTICES_MAX = 3


class Text(NamedTuple):
    """A line in one colour."""

    text: str
    colour: str = ""


class Division(NamedTuple):
    """The lines of each part of the screen."""

    warnings: list[Text]
    rows: int
    pane: int
    below: list[Text]


def divide(scene: Scene) -> Division:
    """Allocate lines to each part. The title and the key hints get one each."""
    available = max(0, scene.lines - 2)
    below = _footer_lines(scene)[: max(1, available - 1)] if available else []
    warnings = _warnings(scene)[: max(0, (available - len(below)) // 4)]
    available -= len(below) + len(warnings)
    if scene.choice.focus == FULL or scene.choice.has_help:
        return Division(warnings, 0, available, below)
    if available < SMALL_LINES:
        is_list = scene.choice.focus == LIST
        return Division(warnings, available if is_list else 0, 0 if is_list else available, below)
    height = min(len(scene.rows) + 1, available - available // LOWER_SHARE)
    return Division(warnings, height, available - height, below)


def list_height(scene: Scene) -> int:
    """The number of list rows that fit, excluding the header."""
    height = divide(scene).rows
    return height - (height > 1)


def _warnings(scene: Scene) -> list[Text]:
    """The warnings that apply to the whole platform."""
    platform, warnings = scene.platform, list[Text]()
    if platform.away:
        warnings.append(Text("the system process is restarting; units keep running", "yellow"))
    if platform.trouble:
        warnings.append(Text(cannot_write(platform.trouble), "red"))
    if pause := next((entry for entry in platform.pauses if entry["everything"]), None):
        by = f" by {pause['by']}" if pause["by"] else ""
        since = f" since {clock(pause['at'])}" if pause["at"] else ""
        warnings.append(
            Text(f"all schedules are paused{by}{since}{': ' if pause['reason'] else ''}{pause['reason']}", "yellow")
        )
    return warnings


def _footer_lines(scene: Scene) -> list[Text]:
    """The confirmation prompt, the action menu, or the latest notices."""
    choice, width = scene.choice, max(1, scene.columns - 1)
    if choice.question is not None:
        action = choice.question
        where = " on ".join(filter(None, [scene.platform.name, scene.platform.host]))
        lines = [f"{actions.title(action)}? {actions.EFFECTS[action.verb]}"]
        lines += [actions.format_targets(action)] if len(action.targets) > 1 else []
        prompt = [Text(part, "bold") for line in lines for part in wrap_line(line, width, hang=0)]
        return [*prompt, Text(f"{actions.command(action)}   ({where})", "dim")]
    if choice.menu:
        return [
            Text(f"{actions.key_of(item.verb)}  {item.verb:<8} {actions.EFFECTS[item.verb]}", "")
            for item in choice.menu
        ]
    return [
        Text(part, notice.colour)
        for notice in choice.notices[-NOTICES_MAX:]
        for part in wrap_line(notice.text, width, hang=2)[:NOTICES_MAX]
    ]
