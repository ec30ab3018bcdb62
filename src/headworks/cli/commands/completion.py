"""`hw completion`: prints the shell completion script for commands, options and unit names."""

import click
from click.shell_completion import get_completion_class

from headworks.cli.context import print_lines
from headworks.cli.declaration import declare
lazy from headworks.cli.main import hw


@declare(role=None, recorded=None)
@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print the completion script for a shell.

    \b
      bash  eval "$(hw completion bash)"              in ~/.bashrc
      zsh   eval "$(hw completion zsh)"               in ~/.zshrc
      fish  hw completion fish > ~/.config/fish/completions/hw.fish
    """
    completion_class = get_completion_class(shell)
    assert completion_class is not None
    completer = completion_class(hw, {}, "hw", "_HW_COMPLETE")
    print_lines((completer.source_template % completer.source_vars()).splitlines())
