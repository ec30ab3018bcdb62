"""The lower pane of the live view: output, `hw why`, `hw health` and the key help. Pure.

The scroll position is a line number rather than a distance from the end, so new output does not move the view.
"""

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple, cast

from headworks.cli.text import Display, cells, cut
from headworks.cli.top.layout import divide
from headworks.cli.top.model import FULL, HEALTH, LIST, OUTPUT, OutputLine, Scene
from headworks.client.responses import EventShape, HealthReport, Why
from headworks.foundation.control_characters import plain
from headworks.names import instance_of, short, short_names
from headworks.operations.times import clock
lazy from headworks.cli.commands import health, why

NAME_MAX = 14
TIMES_FROM = 60  # minimum width for showing timestamps
PREFETCH_SCREENS = 2  # load older lines when within this many screens of the oldest buffered one
_SGR = re.compile(r"(\x1b\[[0-9;:]*m)")

HELP = """\
↑ ↓ PgUp PgDn Home End   select a unit
Enter or l               show its output full screen; Esc goes back
Tab                      switch to scrolling the lower pane; End follows
/                        filter by name, state or reason, or search the output
o O                      change sort order; P CPU, M memory, T time, N name
w                        explain the unit's state   H  machine health
Space                    mark several units
a                        list the available actions
s start   x stop   r restart   n run now   R reload
h hold or unhold         p pause or resume schedules
Esc                      go back; with no unit selected, show all output
Ctrl-L redraw            Ctrl-Z suspend           q or Ctrl-C quit

Confirm an action with y or Enter; any other key cancels it."""


class Visible(NamedTuple):
    """Lines of output on the screen, and the numbers of the first and the last of them."""

    drawn: list[str]
    first: int
    last: int


def pane(scene: Scene, height: int, display: Display) -> list[str]:
    """Render the lower pane with its header."""
    if height < 1:
        return []
    if scene.choice.has_help or scene.choice.pane != OUTPUT:
        lines = text_lines(scene, display)
        top = min(scene.choice.place or 0, max(0, len(lines) - height + 1))
        body = [cut(f" {line}", display.width) for line in lines[top : top + height - 1]]
    else:
        body = output_on(scene, height - 1, display).drawn
    return [_headline(scene, display), *body, *[""] * (height - 1 - len(body))]


def _headline(scene: Scene, display: Display) -> str:
    choice, output = scene.choice, scene.output
    name = short(choice.selected)
    if choice.has_help:
        text = "keys"
    elif choice.pane == HEALTH:
        text = "health"
    elif choice.pane != OUTPUT:
        text = f"why {name}"
    else:
        text = f"output of {name or 'all units'}" + (f" matching “{choice.find}”" if choice.find else "")
        if output.is_loading:
            text += ", reading …"
        elif choice.place is not None:
            newer = output.end - 1 - choice.place + output.newer
            text += f", {newer:,} newer lines: End" if newer > 0 else ""
    text = cut(f"── {text} ", scene.columns)
    return display.paint(text + "─" * (scene.columns - cells(text)), "dim" if choice.focus == LIST else "bold")


def text_lines(scene: Scene, display: Display) -> list[str]:
    """The contents of the lower pane when it does not show output."""
    platform, choice = scene.platform, scene.choice
    narrow = Display(display.now, max(20, scene.columns - 2), display.colour)
    if choice.has_help:
        return HELP.splitlines()
    if choice.pane == HEALTH:
        return health.view(cast(HealthReport, platform.health), narrow) if platform.health else ["reading …"]
    if "error" in platform.why:
        return [platform.why["error"]]
    is_known = platform.why.get("instance") == choice.selected
    return why.view(cast(Why, platform.why), narrow) if is_known else ["reading …"]


# --- output


def output_on(scene: Scene, height: int, display: Display) -> Visible:
    """The visible output, ending at the scroll position or the last line.

    Long lines are wrapped in full-screen mode and truncated otherwise.
    """
    output, position = scene.output, scene.choice.place
    last = output.end - 1 if position is None else min(max(position, output.first), output.end - 1)
    drawn: list[str] = []
    first = last + 1
    while first > output.first and len(drawn) < height:
        first -= 1
        drawn = [*_render_line(scene, first, display), *drawn]
    while last < output.end - 1:  # near the beginning, fill the remaining space below
        more = _render_line(scene, last + 1, display)
        if len(drawn) + len(more) > height:
            break
        drawn, last = [*drawn, *more], last + 1
    excess = max(0, len(drawn) - height)
    if not output.lines and not output.is_loading:
        drawn = [" no matching lines" if scene.choice.find else " no output yet"][:height]
    return Visible(drawn[excess:], first, last)


def _render_line(scene: Scene, number: int, display: Display) -> list[str]:
    """Render one line of output, followed by the run's result if it is the run's last line."""
    output, is_of_one = scene.output, bool(scene.choice.selected)
    line = output.lines[number - output.first]
    width = max(1, scene.columns)
    prefix = _prefix(line, display, is_of_one=is_of_one, has_time=width >= TIMES_FROM)
    text = line.text if display.colour else plain(line.text)
    text = display.paint(text, "red") if line.is_bad and "\x1b" not in text else text
    text_width = max(1, width - cells(prefix))
    pieces = list(fold_line(text, text_width)) if scene.choice.focus == FULL else [cut(text, text_width)]
    lines = [prefix + pieces[0], *(" " * (width - text_width) + piece for piece in pieces[1:])]
    is_newest = number + 1 == output.end
    following = "" if is_newest else output.lines[number + 1 - output.first].run
    if (
        is_of_one
        and line.run != following
        and (not is_newest or (line.run in scene.platform.ends and not output.newer))
    ):
        lines.append(
            display.paint(
                cut(f" ── {_describe_end(scene.platform.ends.get(line.run), line.run, display)} ──", width), "dim"
            )
        )
    return lines


def _describe_end(event: EventShape | None, run: str, display: Display) -> str:
    """Describe how a run ended, if its event is still available."""
    return f"{short_names(event['text'])}, {clock(event['at'], now=display.now)}" if event else f"{short(run)} ended"


def _prefix(line: OutputLine, display: Display, *, is_of_one: bool, has_time: bool) -> str:
    """The timestamp and unit of a line. Without colours, `!` marks stderr."""
    parts = [display.paint(clock(line.at, now=display.now)[-8:], "dim")] if has_time and line.at else []
    if not is_of_one:
        name = cut(short(instance_of(line.run)), NAME_MAX)
        parts.append(display.paint(name + " " * (NAME_MAX - cells(name)), "cyan"))
    mark = "!" if line.is_bad and not display.colour else " "
    return f" {' '.join(parts)}{mark}" if parts else mark


def fold_line(text: str, width: int) -> Iterator[str]:
    """Split a long line into pieces that fit, carrying its colour across them."""
    if len(text) <= width or cells(text) <= width:
        yield text
        return
    colour, piece, used = "", "", 0
    for part in _SGR.split(text):
        if _SGR.fullmatch(part):
            piece += part
            colour = part
            continue
        for char in part:
            size = cells(char)
            if used + size > width:
                yield piece + ("\x1b[0m" if colour else "")
                piece, used = colour, 0
            piece, used = piece + char, used + size
    yield piece + ("\x1b[0m" if colour else "")


# --- scrolling


def scroll_position(scene: Scene, key: str) -> tuple[int | None, str]:
    """The scroll position of the lower pane after a key, and which page of output to load, if any."""
    display, height = Display(0.0, scene.columns), max(1, divide(scene).pane - 1)
    if scene.choice.has_help or scene.choice.pane != OUTPUT:
        last = max(0, len(text_lines(scene, display)) - height)
        steps = {"up": -1, "down": 1, "page-up": -height, "page-down": height, "home": -last, "end": last}
        return min(max(min(scene.choice.place or 0, last) + steps[key], 0), last), ""
    output, seen = scene.output, output_on(scene, height, display)
    if key == "end" or not output.lines:
        return None, "newest" if output.newer else ""
    if key in ("down", "page-down"):
        position = seen.last + 1 if key == "down" else _page_from(scene, seen.last, height, display)
        if position < output.end - 1 or output.newer:
            return min(
                position, output.end - 1
            ), "newer" if position >= output.end - 1 and not output.is_loading else ""
        return None, ""
    position = {"up": max(seen.last - 1, output.first), "page-up": seen.first, "home": output.first}[key]
    visible = output_on(replace(scene, choice=replace(scene.choice, place=position)), height, display)
    if visible.first == output.first and visible.last == output.end - 1 and not output.has_older and not output.newer:
        return None, ""  # everything fits on the screen
    if not output.has_older or output.is_loading:
        return visible.last, ""
    return (
        visible.last,
        "oldest" if key == "home" else "older" if visible.first - output.first < PREFETCH_SCREENS * height else "",
    )


def _page_from(scene: Scene, first: int, height: int, display: Display) -> int:
    """The last line of the page that starts at `first`; at least `first + 1`."""
    last, used = first, len(_render_line(scene, first, display))
    while last < scene.output.end - 1:
        used += len(_render_line(scene, last + 1, display))
        if used > height:
            break
        last += 1
    return max(last, first + 1)
