"""`hw up` and `hw top` as users see them: on a terminal."""

import re

import pyte

from headworks.cli.top.screen import ENTER_ALT_SCREEN, LEAVE_ALT_SCREEN
from support.cli import SLEEPER, site
from support.processes import alive, end_tree
from support.terminal import Terminal


def test_leaving_the_live_view_detaches_or_stops_everything() -> None:
    """Ctrl-C only detaches, however often it is pressed."""
    with site() as here:
        here.write(SLEEPER)
        terminal = Terminal(here, "up", str(here.folder))
        try:
            terminal.until("sleeper")
            terminal.until("q detach or stop")
            terminal.type("\x03")
            terminal.until("stop everything")
            terminal.type("d")
            assert terminal.ended() == 0
            assert "hw down" in terminal.text
            pid = here.until("sleeper", "ready")["pid"]

            closed = Terminal(here, "up")
            closed.until("sleeper")
            closed.hang_up()
            assert alive(pid), "a closed terminal detaches"

            again = Terminal(here, "up")
            again.until("sleeper")
            again.until("q detach or stop")
            again.type("\x03")
            again.until("stop everything")
            again.type("\x03")
            assert again.ended() == 0
            assert alive(pid), "a second Ctrl-C leaves, too"

            last = Terminal(here, "up")
            last.until("q detach or stop")
            last.type("q")
            last.until("stop everything")
            last.type("s")
            assert last.ended() == 0
            assert not alive(pid)
            assert here.hw("ps").code == 69
        finally:
            end_tree(terminal.pid)


def behind_the_view(terminal: Terminal, columns: int) -> list[str]:
    """The lines with text on the terminal's ordinary screen; the view draws on the other one."""
    screen = pyte.Screen(columns, 24)
    view = f"{re.escape(ENTER_ALT_SCREEN)}.*?(?:{re.escape(LEAVE_ALT_SCREEN)}|$)"
    pyte.Stream(screen).feed(re.sub(view, "", terminal.written.decode(errors="replace"), flags=re.DOTALL))
    return [line.strip() for line in screen.display if line.strip()]


def test_the_prompt_wraps_at_words_and_disappears_afterwards() -> None:
    question = "d, Ctrl-C detach and keep running s stop everything other keys back"
    with site() as here:
        here.up()
        for columns in (80, 40):
            terminal = Terminal(here, "up", columns=columns, lines=24)
            try:
                for key in "xxd":
                    terminal.until("q detach or stop")
                    terminal.type("q")
                    terminal.until("back\r\n")
                    lines = behind_the_view(terminal, columns)
                    assert " ".join(lines).split() == question.split()
                    assert columns < 80 or len(lines) == 1
                    terminal.type(key)
                assert terminal.ended() == 0
                assert behind_the_view(terminal, columns)[0].startswith("test keeps running")
            finally:
                end_tree(terminal.pid)
