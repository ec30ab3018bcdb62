"""Provides DuckDB and pyarrow to the commands that read or change a history."""

from headworks.cli.context import CliContext
from headworks.errors import Refused
from headworks.extras import is_installed
from headworks.foundation.installer import install_command
lazy from headworks.operations.extra_packages import install_extras


def require_query_extra(cli: CliContext, action: str) -> None:
    """Install the extra `query` where that is possible, or raise Refused."""
    if not is_installed("query") and not cli.is_restricted:
        install_extras(cli.message, cli.home, ["query"])
    if not is_installed("query"):
        message = f"cannot {action}: the extra `query` is not installed"
        raise Refused(message, hint=install_command("query"), code="missing_package")
