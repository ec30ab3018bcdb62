"""`hw bundle`: a support archive with secrets redacted. See `operations/support_bundle.py`."""

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option
from headworks.foundation.sizes import size
from headworks.operations.support_bundle import (
    write_bundle,
)


@declare(role=None, recorded=None)
@click.command()
@click.argument("file", required=False, type=click.Path(dir_okay=False))
@home_option
@click.pass_obj
def bundle(cli: CliContext, file: str | None) -> None:
    """Create a support bundle with secrets redacted.

    FILE is a .tar.gz file [default: headworks-PLATFORM-TIME.tar.gz in the current directory].
    """
    path = write_bundle(cli.home.absolute(), file)
    click.echo(str(path))
    cli.message(f"wrote {size(path.stat().st_size)}; secrets are redacted, but review the bundle before sharing it")
