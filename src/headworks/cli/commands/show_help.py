"""`hw help [COMMAND]`: the same text as `--help`. `hw help --all` lists every command."""

import click
from click.shell_completion import CompletionItem

from headworks.cli.declaration import declare
from headworks.cli.main import SHOW_ALL


def _resolve(context: click.Context, names: tuple[str, ...]) -> click.Context:
    """Return the context of the command at this path."""
    context = context.find_root()
    for name in names:
        group = context.command
        command = group.resolve_command(context, [name])[1] if isinstance(group, click.Group) else None
        if command is None:
            raise click.UsageError(f"`{context.command_path}` has no subcommand '{name}'.", context)
        context = click.Context(command, parent=context, info_name=name)
    return context


def _complete(context: click.Context, _: click.Parameter, incomplete: str) -> list[CompletionItem]:
    try:
        context = _resolve(context, context.params.get("names") or ())
    except click.UsageError:
        return []
    return context.command.shell_complete(context, incomplete)


@declare(role=None, recorded=None)
@click.command("help")
@click.argument("names", metavar="[COMMAND]...", nargs=-1, shell_complete=_complete)
@click.option("-a", "--all", "show_all", is_flag=True, help="List all commands by subject.")
@click.pass_context
def show_help(context: click.Context, names: tuple[str, ...], show_all: bool) -> None:
    """Show the help for a command, or list all commands."""
    context.meta[SHOW_ALL] = show_all
    click.echo(_resolve(context, names).get_help())
