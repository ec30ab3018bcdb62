"""The `hw` group for a remote caller: checks each command after click has parsed it, and fetches its files.

The check sees the very parameters that the command receives. Path parameters stay strings until it has passed, because
click would open them on the server.
"""

import copy
import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import Declaration, declaration_of
from headworks.cli.main import Commands, hw
from headworks.cli.recorded_commands import subjects_of
from headworks.cli.remote import policy
from headworks.cli.remote.caller import RemoteCaller
from headworks.client.find_home import SelectionError, find_home
from headworks.client.grant import as_platform
from headworks.errors import Conflict, Denied, Error, Refused
from headworks.host.accounts import user_of
from headworks.model.limits import NAME
from headworks.native.accounts import effective_uid
from headworks.native.files import open_descriptor, set_owner
from headworks.roles import check_topic, name_in_app, outside_app
lazy from headworks.cli.remote.console_tunnel import open_console
lazy from headworks.cli.remote.deployment import received_app
lazy from headworks.cli.remote.working_copy import receive_config
lazy from headworks.client.changes import record_change

ON_SERVER = "log in to the server and run the command there"


class GuardedCommands(Commands):
    """Has guarded copies of all commands."""

    def __init__(self, caller: RemoteCaller) -> None:
        super().__init__("hw", params=hw.params, context_settings=hw.context_settings)
        self._caller = caller

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """The guarded copy of a top-level command."""
        command = super().get_command(ctx, cmd_name)
        return command and self._guarded(command, cmd_name)

    def _guarded(self, original: click.Command, name: str) -> click.Command:
        command = copy.copy(original)
        command.params = list(map(copy.copy, original.params))
        for parameter in filter(_is_path, command.params):
            parameter.type = click.STRING
        command.callback = partial(self._invoke, original, name)
        if isinstance(command, click.Group):
            command.commands = {word: self._guarded(item, f"{name} {word}") for word, item in command.commands.items()}
        return command

    def _invoke(self, command: click.Command, name: str, /, **values: Any) -> Any:
        context, caller = click.get_current_context(), self._caller
        cli: CliContext = context.obj
        assert command.callback is not None
        if context.invoked_subcommand is not None:
            return command.callback(**values)
        declaration = declaration_of(command)
        try:
            if caller.home is not None and cli.home_given is not None:
                raise Denied("cannot select another platform: your grant is valid only for its own")
            authorize(command, name, values, caller.role, caller.app)
        except Denied as error:
            assert caller.home is not None
            if declaration.recorded:
                _record_refusal(caller.home, caller, name, values, error)
            raise
        _share_scratch(cli, caller)
        if policy.reads_stdin(name, declaration, values):
            caller.forward_stdin()
        else:
            os.dup2(open_descriptor(os.devnull, os.O_RDONLY), 0)
        with _remote_hints(), ExitStack() as stack:
            try:
                stack.enter_context(_prepared(cli, caller, command, name, values))
            except Conflict as error:
                if declaration.recorded:
                    _record_refusal(cli.home, caller, name, values, error)
                raise
            return _remote_variant(cli, caller, name, command.callback)(**values)


@contextmanager
def _remote_hints() -> Iterator[None]:
    try:
        yield
    except SelectionError as error:
        error.hint = error.remote_hint
        raise


def _record_refusal(home: Path, caller: RemoteCaller, name: str, values: dict[str, Any], error: Error) -> None:
    """Record a change that never reaches the API."""
    subjects = [word.partition("=")[0] for word in subjects_of(values)]  # a user may type `secret set NAME=VALUE`
    record_change(home, name, subjects, outcome="refused", error=error.message, by=caller.name, app=caller.app)


def authorize(command: click.Command, name: str, values: dict[str, Any], role: str, app: str) -> None:
    """Raise Denied or Refused, or narrow `values` to the grant's app."""
    declaration = declaration_of(command)
    policy.check_command(name, declaration, role, app)
    for parameter in command.params:
        if values.get(parameter.name or "") not in (None, False, ()):
            _check_parameter(name, declaration, parameter, values, role)
    if role == "admin":
        return
    if name in ("topic tail", "topic reset"):
        check_topic(values["name"])
    if app:
        _limit_to_app(name, values, app)
    if name in ("upgrade", "rollback"):  # these also update Headworks itself, without the API
        target = values["app"] or ("main" if name == "rollback" else "")
        if not NAME.fullmatch(target) or target == "headworks":
            raise Denied("cannot change the version of Headworks: that needs the role admin", hint="specify an app")


def _check_parameter(
    name: str, declaration: Declaration, parameter: click.Parameter, values: dict[str, Any], role: str
) -> None:
    value = values[parameter.name or ""]
    shown = parameter.opts[-1] if isinstance(parameter, click.Option) else str(parameter.name).upper()
    if role != "admin" and parameter.name in declaration.admin_parameters:
        raise Denied(f"cannot run `hw {name}` with {shown}: that needs the role admin")
    if parameter.name in declaration.server_parameters:
        raise Refused(f"cannot run `hw {name}` with {shown} over SSH", hint=ON_SERVER)
    if parameter.name == declaration.package_parameter or (name, parameter.name) == ("upgrade", "release"):
        is_server_path = "://" not in value and (
            "/" in value or value.startswith(".") or value.endswith((".whl", ".gz"))
        )
    else:
        is_sent = parameter.name in declaration.sent_paths
        is_name = value == "-" or ((name, parameter.name) == ("test", "source") and values["deployed"])
        is_server_path = isinstance(parameter.type, click.Path) and not (is_sent or is_name)
    if is_server_path:
        hint = "pass `-` and redirect stdout to a local file" if declaration.writes_stdout else ON_SERVER
        raise Refused(f"cannot use a path as {shown} of `hw {name}` over SSH", hint=hint)


def _limit_to_app(name: str, values: dict[str, Any], app: str) -> None:
    if values.get("app") not in (None, app):
        raise outside_app(f"access the app {values['app'][:80]!r}", app)
    if values.get("names"):
        values["names"] = tuple(name_in_app(word, app) for word in values["names"])
    if name in ("status", "why", "run"):
        if not values["name"]:
            raise outside_app(f"run `hw {name}` without the name of a unit", app)
        values["name"] = name_in_app(values["name"], app)
    if name in ("logs", "releases", "rollback", "upgrade"):
        values["app"] = app


def _is_path(parameter: click.Parameter) -> bool:
    return isinstance(parameter.type, (click.Path, click.File))


def _share_scratch(cli: CliContext, caller: RemoteCaller) -> None:
    """Root switches to the platform's user as soon as the command uses the home."""
    with suppress(Error):
        if effective_uid() == 0 and (user := user_of(find_home(cli.home_given))):
            for path in (caller.scratch / "files", caller.scratch):
                set_owner(path, user.pw_uid, user.pw_gid)


def _prepared(
    cli: CliContext, caller: RemoteCaller, command: click.Command, name: str, values: dict[str, Any]
) -> AbstractContextManager[object]:
    """Replace the client's paths with those of their copies. Returns the context in which the command runs."""
    if name == "deploy":
        return received_app(cli, caller, values)
    if name in ("plan", "apply", "up", "validate"):
        receive_config(cli, caller, name, values)
    else:
        for parameter in filter(_is_path, command.params):
            value = values.get(key := parameter.name or "")
            if value and name != "test":
                fetch = partial(_fetched, caller, parameter)
                values[key] = tuple(map(fetch, value)) if isinstance(value, tuple) else fetch(value)
    changes_version = name == "self-update" or (name == "rollback" and values["app"] == "headworks")
    # A change of version must finish even if the grant ends meanwhile.
    return as_platform() if changes_version or declaration_of(command).is_privileged else nullcontext()


def _fetched(caller: RemoteCaller, parameter: click.Parameter, path: str) -> Any:
    copied = path if path == "-" else caller.fetch_file(path)
    return parameter.type.convert(copied, parameter, click.get_current_context())


def _remote_variant(
    cli: CliContext, caller: RemoteCaller, name: str, callback: Callable[..., Any]
) -> Callable[..., Any]:
    if name != "console":
        return callback
    return partial(open_console, cli, caller)
