"""The prompt of `hw session`, with completion of commands and live names, and a history for each platform.

prompt_toolkit draws it and keeps it below the output of timers and triggers. Called by `commands/sessions.py`.
"""

import asyncio
import signal
from collections.abc import AsyncGenerator, Iterable

import click
from prompt_toolkit import PromptSession
from prompt_toolkit.auto_suggest import AutoSuggestFromHistory
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.history import FileHistory
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent
from prompt_toolkit.patch_stdout import patch_stdout

from headworks.cli.context import CliContext
from headworks.cli.session_connection import SessionConnection
from headworks.home import Layout
lazy from headworks.cli.main import hw


class LineDropped(Exception):
    """Ctrl-C at the prompt discards the line. KeyboardInterrupt would propagate through asyncio and end the session."""


class Names(Completer):
    """Completes a command first, and then the current names of units, plans and variables."""

    def __init__(self, line: SessionConnection) -> None:
        self._line = line

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        """Unused: the names come over a connection, so only the async variant works."""
        return ()

    async def get_completions_async(
        self, document: Document, complete_event: CompleteEvent
    ) -> AsyncGenerator[Completion]:
        """Complete the word before the cursor."""
        known = await self._line.names()
        for text in fitting(document.text_before_cursor, known["words"], known["names"]):
            yield Completion(text, start_position=-len(last_word(document.text_before_cursor)))


def last_word(text: str) -> str:
    """The word that is being typed; empty after a space."""
    return text.rpartition(" ")[2]


def fitting(text: str, words: Iterable[str], names: Iterable[str]) -> list[str]:
    """Complete the last word: a command at the start of a line or action, a subcommand after a group, else a name."""
    before, _, word = text.rpartition(" ")
    typed = f"{before} ".rpartition(": ")[2].split()
    typed = typed[1:] if typed[:1] == ["hw"] else typed
    candidates = words if not typed else (len(typed) == 1 and commands_of(typed[0])) or names
    return [candidate for candidate in candidates if candidate.startswith(word) and candidate != word]


def commands_of(command: str) -> list[str]:
    """The subcommands of a command, such as `get` and `set` for `values`."""
    context = click.Context(hw)
    group = hw.get_command(context, command)
    subcommands = group.commands if isinstance(group, click.Group) else {}
    return sorted(subcommands)


def _keys() -> KeyBindings:
    keys = KeyBindings()

    @keys.add("c-c")
    def _(event: KeyPressEvent) -> None:
        event.app.exit(exception=LineDropped(), style="class:aborting")

    return keys


async def prompt(cli: CliContext, line: SessionConnection) -> int:
    """Read and execute lines until the user quits or the session ends. Returns the exit status of the last line."""
    history_file = cli.home / Layout.SESSION_HISTORY
    history_file.touch(mode=0o600)
    prompt_session: PromptSession[str] = PromptSession(
        f"{cli.platform.partition(' ')[0]}> ", history=FileHistory(str(history_file)), completer=Names(line),
        auto_suggest=AutoSuggestFromHistory(), complete_while_typing=False, key_bindings=_keys(),
    )  # fmt: skip
    code = 0
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, line.cancel)  # at the prompt, Ctrl-C is a key instead
    cli.message(f"session {line.id}; enter `help` for commands, Ctrl-D to exit", "dim")
    with patch_stdout(raw=True):
        while not line.ended.done():
            typing = asyncio.ensure_future(prompt_session.prompt_async(handle_sigint=False))
            await asyncio.wait([typing, line.ended], return_when=asyncio.FIRST_COMPLETED)
            if not typing.done():
                prompt_session.app.exit(result="")
                await typing
                break
            try:
                text = typing.result().strip()
            except LineDropped:
                continue
            except EOFError:
                break
            if text in ("exit", "quit"):
                break
            if text:
                code = await line.do(text)
    if line.ended.done() and not line.ended.cancelled():
        cli.message(f"the session has ended: {line.ended.result()}")
    return code
