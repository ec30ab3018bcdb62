"""The `hw` command table and error reporting.

Command modules are imported on demand to keep startup fast. The table repeats each command's summary, so that `hw
--help` imports none of them; a test keeps the two in sync.

Read next: `context.py`, then the modules in `commands/`.
"""

import errno
import importlib
import os
import signal
import sys
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn
lazy from difflib import get_close_matches

import click

from headworks.cli.context import CliContext, format_response, is_terminal, print_lines, terminal_width, wants_colour
from headworks.cli.options import home_option, node_option
from headworks.cli.text import wrap_line
from headworks.errors import Denied, Error
from headworks.exit_codes import Exit, OutputClosed
from headworks.foundation.control_characters import strip_controls
from headworks.native import IS_LINUX
from headworks.native.accounts import effective_uid, owner_uid
from headworks.native.files import open_descriptor
from headworks.native.signals import deliver_stop_as_sigterm
from headworks.native.terminals import is_broken_pipe
from headworks.operations.times import ZONE_LOOKUP
lazy from headworks.cli.linux_commands import disable_linux_commands
lazy from headworks.config.reading.applied_from import current_directory
lazy from headworks.config.reading.diagnostics import render

# group: {command: (module, short help)}
COMMANDS: dict[str, dict[str, tuple[str, str]]] = {
    "Platform": {
        "init": ("init", "Create a platform.yaml, or copy an example."),
        "up": ("up", "Start the platform, or apply configuration changes."),
        "down": ("down", "Stop all units and shut down the platform."),
        "ls": ("ls", "List your platforms on this machine."),
        "console": ("console", "Open the web console."),
        "access": ("access", "Grant and revoke access for people and programs."),
        "top": ("top", "Monitor the platform in a live terminal view."),
        "session": ("sessions", "Open an interactive shell with timers and triggers."),
        "sessions": ("sessions", "List interactive sessions."),
    },
    "Units": {
        "ps": ("ps", "List units with their desired and actual state."),
        "logs": ("logs", "Show the logs of units."),
        "why": ("why", "Explain the state of a unit."),
        "start": ("units", "Start units."),
        "stop": ("units", "Stop units."),
        "restart": ("units", "Restart units."),
        "reload": ("units", "Signal units to reload their configuration."),
        "hold": ("units", "Stop units and prevent further starts."),
        "unhold": ("units", "Allow held units to start again."),
        "exec": ("exec_command", "Run a command in the environment of a unit."),
        "send": ("units", "Send a message to running units."),
    },
    "Tasks and schedules": {
        "run": ("run", "Run a task now and follow its output."),
        "next": ("schedules", "Show upcoming scheduled runs."),
        "pause": ("schedules", "Pause schedules and triggers."),
        "resume": ("schedules", "Resume paused schedules and triggers."),
        "cancel": ("schedules", "Cancel pending runs."),
        "backfill": ("schedules", "Run a scheduled task for a past time range."),
    },
    "Configuration": {
        "validate": ("validate", "Check a configuration without applying it."),
        "plan": ("configuration", "Preview the changes that a configuration would make."),
        "apply": ("configuration", "Apply a configuration or a saved plan."),
        "config": ("configuration", "Show the applied configuration."),
        "secret": ("secret", "Set, list, rotate and remove secrets."),
        "explain": ("configuration", "Show the documentation of a configuration key."),
        "graph": ("graph", "Show the dependency graph."),
        "import": ("import_file", "Convert other tools' configuration to a platform.yaml."),
    },
    "Apps and deployment": {
        "deploy": ("deploy", "Deploy an app from a directory or an artifact."),
        "releases": ("apps", "List the releases of an app and their status."),
        "rollback": ("apps", "Roll back an app, the configuration or Headworks itself."),
        "upgrade": ("apps", "Deploy an existing release, or control a rolling update."),
        "app": ("apps", "List, start, stop and remove apps."),
        "test": ("app_tests", "Run pipeline tests, or build and test an app."),
        "git-remote": ("git_remote", "Set up deployment with `git push`."),
    },
    "Data": {
        "service": ("service", "Manage databases and other services from recipes."),
        "volume": ("volume", "List, allocate and delete volumes."),
        "topic": ("topic", "Manage topics, and produce or consume records."),
        "stage": ("stage", "Preview, replay and recompute stages."),
        "query": ("query", "Run a SQL query over topics and their history."),
        "report": ("report", "Show, export or send totals per shift, day or month."),
        "plugin": ("plugin", "Install, list and remove plugins for stages."),
        "schema-registry": ("schema_registry", "Serve a schema registry for Kafka clients."),
        "values": ("values", "List devices and write to them, and show or set live values."),
        "store": ("store", "Read and write the key-value store."),
    },
    "Cluster": {
        "node": ("node", "Create a cluster and manage its nodes."),
        "machine": ("machine", "Detect and repair drift in the machine's configuration."),
        "install-nginx": ("install_nginx", "Route this node's traffic through port 443 with nginx."),
    },
    "Monitoring and troubleshooting": {
        "status": ("status", "Show an overview of the platform or a unit."),
        "health": ("health", "Show the health of the platform and its machine."),
        "events": ("history", "Show the event history."),
        "requests": ("history", "List change requests and their results."),
        "alert": ("alert", "List, acknowledge, silence and send alerts."),
        "metrics": ("metrics", "Print platform and machine metrics in Prometheus format."),
        "doctor": ("doctor", "Diagnose problems and suggest fixes."),
        "bundle": ("bundle", "Create a support bundle with secrets redacted."),
        "debug": ("debug", "Inspect or restart the system process."),
    },
    "Maintenance": {
        "backup": ("backup", "Back up a running or stopped platform."),
        "restore": ("restore", "Restore a platform from a backup file or a recovery kit."),
        "disk": ("disk", "Show the platform's disk usage."),
        "keep": ("disk", "Protect releases, runs, event logs or backups from cleanup."),
        "rotate-events": ("history", "Rotate the log of events and requests, or restore an old one."),
        "install-service": ("install_service", "Install a service that starts the platform at boot."),
        "self-update": ("self_update", "Update Headworks itself while units keep running."),
        "versions": ("apps", "Show the versions of Headworks, apps and plugins."),
    },
    "Help": {
        "help": ("show_help", "Show the help for a command, or list all commands."),
        "completion": ("completion", "Print the completion script for a shell."),
        "version": ("version", "Print the version of this command."),
    },
}
# The first screen of `hw --help`, by heading.
EVERYDAY = {
    "Platform": ("init", "up", "down", "status", "console"),
    "Devices, history, alarms and reports": ("values", "stage", "topic", "query", "alert", "report"),
    "Programs": ("ps", "logs", "why", "start", "stop", "run", "deploy"),
}
SHOW_ALL = "headworks.show_all"  # key in `click.Context.meta`, set by `hw help --all`
_MODULES = {name: module for group in COMMANDS.values() for name, (module, _) in group.items()}
_SUMMARIES = {name: summary for group in COMMANDS.values() for name, (_, summary) in group.items()}


class Commands(click.Group):
    """The `hw` group, which imports its commands on demand."""

    def invoke(self, ctx: click.Context) -> Any:
        """Turn a broken pipe into OutputClosed, which is not a failure; click would exit with status 1."""
        cli = ctx.ensure_object(CliContext)
        try:
            with ZONE_LOOKUP.set(lambda: cli.zone), cli.record.recording():
                return super().invoke(ctx)
        except BrokenPipeError:
            raise OutputClosed from None

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return all commands in table order."""
        return list(_MODULES)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a command. It is looked up by the module's name if its own is a Python keyword (`import`)."""
        if cmd_name not in _MODULES:
            return None
        module = importlib.import_module(f"headworks.cli.commands.{_MODULES[cmd_name]}")
        command = getattr(module, cmd_name.replace("-", "_"), None) or getattr(module, _MODULES[cmd_name])
        assert isinstance(command, click.Command)
        if not IS_LINUX:
            disable_linux_commands(command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a command, and suggest similar names for an unknown one."""
        if (
            args
            and args[0] not in self.list_commands(ctx)
            and not args[0].startswith("-")
            and not ctx.resilient_parsing
        ):
            near = get_close_matches(args[0], _MODULES, n=2)
            guess = f" Did you mean {' or '.join(near)}?" if near else " Run `hw help --all` to list all commands."
            raise click.UsageError(f"Unknown command '{args[0]}'.{guess}", ctx)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the everyday commands, or all commands by subject for `hw help --all`."""
        if not ctx.meta.get(SHOW_ALL):
            _write_sections(formatter, EVERYDAY)
            formatter.write_paragraph()
            formatter.write("Run `hw help --all` to list all commands, or `hw help COMMAND` for details.\n")
            return
        _write_sections(formatter, COMMANDS)


def _write_sections(formatter: click.HelpFormatter, sections: Mapping[str, Collection[str]]) -> None:
    """List commands under their headings, with all summaries in one column."""
    width = max(len(name) for names in sections.values() for name in names)
    for heading, names in sections.items():
        with formatter.section(heading):
            formatter.write_dl([(name.ljust(width), _SUMMARIES[name]) for name in names])


@click.command(cls=Commands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@home_option
@node_option
@click.version_option(package_name="headworks", prog_name="hw", message="%(prog)s %(version)s")
def hw() -> None:
    """Headworks collects readings from devices, keeps their history, raises alarms and reports totals. It also
    supervises, schedules and deploys the programs around them.

    To get started, run `hw init` or `hw init --from DEVICE_URL`, then `hw up`.
    """


def main(argv: Sequence[str] | None = None, group: click.Command = hw, cli: CliContext | None = None) -> int:
    """Run one command and return its exit status."""
    cli = cli or CliContext()
    try:
        result: Any = group.main(
            args=None if argv is None else list(argv),
            prog_name="hw",
            standalone_mode=False,
            obj=cli,
            windows_expand_args=False,
        )
        sys.stdout.flush()
        return result if isinstance(result, int) else Exit.OK
    except Error as error:
        _add_user_hint(cli, error)
        if cli.is_program and not cli.has_answered:
            with suppress(OSError):  # the exit status still reports the error
                print_lines(format_response({"schema": "hw.error/1", **error.to_dict()}, cli.form))
        return report(error)
    except click.UsageError as error:
        error.show()
        return Exit.USAGE
    except click.ClickException as error:
        error.show()
        return error.exit_code
    except click.Abort, KeyboardInterrupt:
        return Exit.INTERRUPTED
    except RuntimeError as error:
        if str(error) != "Query interrupted":  # DuckDB's replacement for the exception of a signal handler
            raise
        return Exit.TERMINATED if cli.is_terminated else Exit.INTERRUPTED
    except OutputClosed, BrokenPipeError:
        _discard_stdout()
        return Exit.OK
    except OSError as error:
        has_lost_reader = is_broken_pipe(error)
        _discard_stdout()
        if has_lost_reader:
            return Exit.OK
        reason = (error.strerror or str(error)).lower()
        unwritten = "write the output" if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EIO) else "continue"
        about = f"use {error.filename}" if error.filename else unwritten
        failure = _foreign_home_error(cli, error) or _deleted_cwd_error(error) or Error(f"cannot {about}: {reason}")
        _add_user_hint(cli, failure)
        return report(failure)


def _add_user_hint(cli: CliContext, error: Error) -> None:
    """Explain why root was denied access to a file."""
    if cli.switched_user and error.message.lower().endswith("permission denied"):
        hint = f"hw runs as the platform's user, {cli.switched_user}, who needs access to this path"
        error.hint = f"{hint}; {error.hint}" if error.hint else hint


def _deleted_cwd_error(error: OSError) -> Error | None:
    """The underlying error, if the command failed because the working directory was deleted."""
    if isinstance(error, FileNotFoundError) and not os.path.isabs(error.filename or ""):
        try:
            current_directory()
        except Error as cause:
            return cause
    return None


def _foreign_home_error(cli: CliContext, error: OSError) -> Error | None:
    """The error that the platform would return, if the command hit an unreadable file in the home first."""
    if not isinstance(error, PermissionError) or not error.filename:
        return None
    with suppress(Error):
        home = cli.home.absolute()
        with suppress(PermissionError):  # the parent directory is inaccessible too
            if owner_uid(home.stat()) == effective_uid():
                return None
        if Path(os.fsdecode(error.filename)).is_relative_to(home):
            return Denied(
                "cannot use this platform: it belongs to another user", hint="run hw as that user, or with sudo"
            )
    return None


def _discard_stdout() -> None:
    """Redirect stdout to /dev/null, so that Python's final flush does not fail."""
    os.dup2(open_descriptor(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def report(error: Error) -> int:
    """Print an error and its hint on stderr, and return its exit status."""
    red, end = ("\x1b[31m", "\x1b[0m") if wants_colour(sys.stderr) else ("", "")
    if "mistakes" in error.detail:
        text = render(error, terminal_width(sys.stderr))
    else:
        lines = [f"{red}hw: {error.message}{end}", *(f"  {line}" for line in error.hint.splitlines())]
        text = "\n".join(part for line in lines for part in wrap_line(line, terminal_width(sys.stderr)))
    with suppress(OSError):  # the exit status still reports the error
        print(strip_controls(text) if is_terminal(sys.stderr) else text, file=sys.stderr, flush=True)
    return int(error.detail.get("exit_code", error.exit_code))


def _open_streams() -> None:
    """Open /dev/null for each standard stream that the caller has closed (`hw ps >&-`)."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            opened = open_descriptor(os.devnull, os.O_RDWR)
            if opened != number:
                os.dup2(opened, number)
                os.close(opened)
            setattr(sys, name, os.fdopen(number, "w" if number else "r"))


def _terminate(cli: CliContext) -> NoReturn:
    cli.is_terminated = True
    sys.exit(Exit.TERMINATED)


def run() -> NoReturn:
    """Run the command in `sys.argv` and exit with its status."""
    _open_streams()
    cli = CliContext()
    signal.signal(signal.SIGTERM, lambda *_: _terminate(cli))
    deliver_stop_as_sigterm()
    cli.arguments = sys.argv[1:]
    sys.exit(main(cli=cli))
