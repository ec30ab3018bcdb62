"""Records the commands that bypass the API in the change history. Each declares that; see `declaration.py`."""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from headworks.cli.declaration import Declaration, declaration_of
from headworks.errors import Conflict, Denied, Error, NotFound, Refused
from headworks.exit_codes import Exit, OutputClosed
lazy from headworks.client.changes import DirectChange
lazy from headworks.foundation.addresses import strip_credentials

_PREVIEWS = ("only_plan", "only_print", "only_wait", "dry_run", "list")
# Besides flags and numbers, only these parameters are recorded. Others may hold data or secrets.
_SUBJECTS = ("name", "names", "app", "group", "service", "package", "host", "node", "new_node", "nodes")
_DETAILS = ("action", "at", "directory", "end", "file", "only", "release", "source", "start", "target", "version")


def is_recorded_here(command: str, declaration: Declaration, parameters: Mapping[str, Any]) -> bool:
    """Whether `hw` itself records this invocation."""
    if any(parameters.get(name) for name in _PREVIEWS):
        return False
    if parameters.get("yes") is False and not (parameters.get("resume") or parameters.get("abort")):
        return False  # it only describes the change
    if command == "topic produce":
        return "HEADWORKS_RUN" not in os.environ  # the data traffic of a unit
    if command == "backup":
        return any(parameters.get(name) for name in ("kit", "revoke", "maintain"))
    if command in ("upgrade", "rollback"):
        return parameters.get("app") == "headworks"
    return declaration.recorded == "by_command"


def subjects_of(parameters: Mapping[str, Any]) -> list[str]:
    """The names that a command acts on."""
    return [word for key in _SUBJECTS for word in _words(parameters.get(key))]


def command_name(context: click.Context) -> str:
    """The full name of a command, such as `topic rm`."""
    words: list[str] = []
    while context.parent is not None:
        words.insert(0, str(context.command.name))
        context = context.parent
    return " ".join(words)


class CommandRecord:
    """The history entry of one invocation. It begins when the command selects its home."""

    def __init__(self) -> None:
        self._change: DirectChange | None = None
        self._is_expected = False

    def begin(self, home: Path) -> None:
        """Begin the entry if the running command needs one. Idempotent."""
        context = click.get_current_context(silent=True) if self._is_expected else None
        if context is None or isinstance(context.command, click.Group):
            return
        self._is_expected = False
        name = command_name(context)
        if is_recorded_here(name, declaration_of(context.command), context.params):
            self._change = DirectChange(home, name, subjects_of(context.params), details=" ".join(_details(context)))
            self._change.begin()

    def finish(self, outcome: str, error: str = "") -> None:
        """Record the outcome, unless that has already happened."""
        change, self._change = self._change, None
        if change is not None:
            change.finish(outcome, error)

    @contextmanager
    def recording(self) -> Iterator[None]:
        """Record the outcome of the command that runs in this block."""
        self._is_expected = True
        try:
            yield
        except BaseException as error:
            self.finish(*_outcome(error))
            raise
        finally:
            self._is_expected = False
        self.finish("done")


def _outcome(error: BaseException) -> tuple[str, str]:
    if isinstance(error, Error | click.ClickException):
        is_refusal = isinstance(error, Refused | Denied | NotFound | Conflict | click.UsageError)
        return "refused" if is_refusal else "failed", error.message
    if isinstance(error, click.exceptions.Exit) and error.exit_code not in (Exit.TIMEOUT, Exit.INTERRUPTED):
        return ("failed", f"exit status {int(error.exit_code)}") if error.exit_code else ("done", "")
    if isinstance(
        error, click.exceptions.Exit | click.Abort | KeyboardInterrupt | SystemExit | OutputClosed | BrokenPipeError
    ):
        return "interrupted", ""
    return "failed", type(error).__name__


def _details(context: click.Context) -> Iterator[str]:
    for parameter in context.command.params:
        name = parameter.name or ""
        value, option = context.params.get(name), parameter.opts[-1:] if isinstance(parameter, click.Option) else []
        if not value or context.get_parameter_source(name) is not click.core.ParameterSource.COMMANDLINE:
            continue
        if value is True:
            yield from option
        elif name == "command":  # arguments may be passwords in any form
            yield from (*value[0].split()[:1], *(["…"] if value[1:] else []))
        elif name in _DETAILS or isinstance(value, int | float):
            yield from (*option, *_words(value))


def _words(value: Any) -> list[str]:
    words = map(str, value if isinstance(value, tuple | list) else [value] if value else [])
    return [strip_credentials(word) if "://" in word else word for word in words]
