"""The event loop of the live view, which connects the terminal to the platform. `watch` is its entry point.

    terminal ─► key ─► control ─► choice ─┐
    platform ─► news ─► changes ─► state ─┴─► picture ─► terminal

It wakes for keys, for news, and once a second for the clock.
"""

# ruff: noqa: TID251 (needs Linux)

import os
import signal
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from headworks.cli.context import CliContext, wants_colour
from headworks.cli.text import Display
from headworks.cli.top.changes import (
    NEWER,
    News,
    OutputRead,
    SystemUnavailable,
    ThreadFailed,
    UnitsChanged,
    output_after,
    platform_after,
)
from headworks.cli.top.control import Effect, press
from headworks.cli.top.feed import Feed
from headworks.cli.top.inbox import Inbox
from headworks.cli.top.listing import listing
from headworks.cli.top.model import WHY, Notice, OutputText, PlatformState, Scene
from headworks.cli.top.output_reader import OutputReader, WantedOutput
from headworks.cli.top.picture import render_frame
from headworks.cli.top.screen import Screen, is_ascii
from headworks.client import Client
from headworks.client.responses import Units

REDRAW_INTERVAL_S = 0.1  # minimum interval between frames; key presses redraw immediately


@dataclass(slots=True)
class Signals:
    """The terminating signals received so far, and whether this process was resumed after a stop."""

    ending: list[int] = field(default_factory=list)
    has_continued: bool = False


def watch(cli: CliContext, client: Client, units: Units, footer: str, notice: str = "") -> None:
    """Show the platform until it stops, starting from `units`. Raises KeyboardInterrupt on `q` or Ctrl-C."""
    inbox = Inbox[News]()
    inbox.put(UnitsChanged(units["units"], is_all=True))
    if notice:
        inbox.put(Notice("start", notice, "green"))
    platform = PlatformState(name=cli.platform if units["platform"] else "", host=socket.gethostname())
    scene = Scene(platform, output=OutputText(is_loading=True), footer=footer, is_ascii=is_ascii(os.environ))
    with _defer_signals(inbox) as signals, Screen() as screen:
        view = LiveView(client, inbox, screen, scene)
        try:
            is_left = view.run(signals)
        finally:
            view.close()
    if signals.ending:
        signal.raise_signal(signals.ending[0])
    if is_left:
        raise KeyboardInterrupt
    cli.message(f"{cli.platform} was stopped")


@contextmanager
def _defer_signals(inbox: Inbox[News]) -> Iterator[Signals]:
    """Defer terminating signals until the terminal is restored. SIGWINCH and SIGCONT only wake the loop."""
    signals = Signals()

    def remember(number: int, _: object) -> None:
        if number == signal.SIGCONT:
            signals.has_continued = True
        elif number != signal.SIGWINCH:
            signals.ending.append(number)
        inbox.wake()

    numbers = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCONT, signal.SIGWINCH)
    before = {
        number: signal.signal(number, remember)
        for number in numbers
        if signal.getsignal(number) not in (signal.SIG_IGN, None)  # ignored, as under `nohup`
    }
    try:
        yield signals
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


class LiveView:
    """Holds the scene, and keeps the screen in sync with it."""

    def __init__(self, client: Client, inbox: Inbox[News], screen: Screen, scene: Scene) -> None:
        self._inbox, self._screen, self._scene = inbox, screen, scene
        self._wanted = WantedOutput()
        self._has_colour = wants_colour(sys.stdout)
        self._listed: tuple[object, ...] = ()  # the inputs from which the rows were last built
        self._has_ended = self._has_quit = False
        for update in inbox.take():
            self._apply_update(update)
        self._draw()  # before other threads compete for the CPU
        self._feed, self._reader = Feed(client, inbox), OutputReader(client, inbox)

    def close(self) -> None:
        """Stop the background threads."""
        self._feed.close()
        self._reader.close()

    def run(self, signals: Signals) -> bool:
        """Run until the platform stops, the user quits or a signal arrives. Returns whether the user quit."""
        drawn_at = 0.0
        while not (self._has_ended or self._has_quit or signals.ending):
            if signals.has_continued:  # the shell owned the terminal in the meantime
                signals.has_continued = False
                self._screen.take()
            for update in self._inbox.take():
                self._apply_update(update)
            is_pressed = self._handle_keys()
            wait_s = drawn_at + REDRAW_INTERVAL_S - time.monotonic()
            if is_pressed or wait_s <= 0:
                self._draw()
                drawn_at = time.monotonic()
                wait_s = 1.0 - time.time() % 1.0
            self._screen.wait(self._inbox, wait_s)
        return self._has_quit

    def _apply_update(self, update: News) -> None:
        """Apply an update to the scene."""
        scene = self._scene
        if isinstance(update, ThreadFailed):
            raise update.error
        if isinstance(update, OutputRead):
            if update.turn == self._wanted.turn:
                output = output_after(scene.output, update, is_read=scene.choice.place is not None)
                self._scene = replace(scene, output=output)
        elif isinstance(update, Notice):
            others = [notice for notice in scene.choice.notices if notice.id != update.id]
            self._scene = replace(scene, choice=replace(scene.choice, notices=(*others, update)))
        elif isinstance(update, SystemUnavailable) and update.answer is None:
            self._has_ended = True
        else:
            self._scene = replace(scene, platform=platform_after(scene.platform, update))

    # --- keys

    def _handle_keys(self) -> bool:
        """Handle all pending keys, up to one that quits. Returns whether there were any."""
        is_pressed = False
        while not self._has_quit:
            try:
                key = self._screen.next_key()
            except EOFError:  # the terminal is gone
                key = "ctrl-c"
            if key is None:
                break
            is_pressed = True
            self._list()
            choice, effect = press(self._scene, key)
            self._scene = replace(self._scene, choice=choice)
            self._show_output()
            if effect is not None:
                self._run_effect(effect)
        return is_pressed

    def _show_output(self) -> None:
        """Point the feed and the output reader at the current selection."""
        choice = self._scene.choice
        self._feed.select(choice.selected, is_explained=choice.pane == WHY)
        if (choice.selected, choice.find) != self._wanted[1:]:
            self._reload_output()

    def _reload_output(self) -> None:
        choice = self._scene.choice
        self._wanted = WantedOutput(self._wanted.turn + 1, choice.selected, choice.find)
        self._scene = replace(self._scene, choice=replace(choice, place=None), output=OutputText(is_loading=True))
        self._reader.show(self._wanted)

    def _run_effect(self, effect: Effect) -> None:
        output = self._scene.output
        if effect.action is not None:
            self._feed.request(effect.action)
        elif effect.kind == "leave":
            self._has_quit = True
        elif effect.kind == "redraw":
            self._screen.redraw()
        elif effect.kind == "suspend":
            self._screen.restore()
            os.killpg(0, signal.SIGTSTP)  # emulate Ctrl-Z; returns after SIGCONT
            self._screen.take()
        elif effect.kind == "newest" or output.lines[-1].offset < 0:
            self._reload_output()
        else:
            self._scene = replace(self._scene, output=replace(output, is_loading=True))
            edge = output.lines[-1 if effect.kind == NEWER else 0]
            self._reader.read_part(effect.kind, edge.offset)

    # --- drawing

    def _list(self) -> None:
        """Rebuild the rows of the list if their inputs have changed."""
        platform, choice = self._scene.platform, self._scene.choice
        basis = (platform.units, platform.problems, platform.starts, platform.pauses, choice.filter, choice.order)
        if len(self._listed) != len(basis) or any(new is not old for new, old in zip(basis, self._listed, strict=True)):
            self._listed = basis
            self._scene = replace(self._scene, rows=listing(platform, choice, time.time()))

    def _draw(self) -> None:
        now, (columns, lines) = time.time(), self._screen.size
        if (columns, lines) != (self._scene.columns, self._scene.lines):
            self._screen.redraw()
        notices = tuple(notice for notice in self._scene.choice.notices if not notice.until or notice.until > now)
        choice = replace(self._scene.choice, notices=notices)
        self._scene = replace(self._scene, choice=choice, columns=columns, lines=lines)
        self._list()
        frame = render_frame(self._scene, Display(now, columns, self._has_colour))
        self._scene = replace(self._scene, choice=replace(choice, top=frame.top))
        self._screen.draw(frame.lines)
