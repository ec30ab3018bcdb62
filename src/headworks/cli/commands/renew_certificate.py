"""`hw secret renew`: replaces a certificate of `tls: auto`. Read next: `system/proxy/renewal.py`."""

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display
from headworks.client.responses import RenewedCertificate
from headworks.config.secret_files import check_name
from headworks.foundation.control_characters import strip_controls
from headworks.foundation.durations import span

RENEW_S_MAX = 900.0  # other orders may be in progress


@declare(role="admin", recorded="by_api")
@click.command()
@click.argument("name")
@output_options
@click.pass_obj
def renew(cli: CliContext, name: str) -> None:
    """Renew the certificate of a host name with `tls: auto` now.

    Succeeds once this node serves the new certificate. Authorities limit how often they issue one for a name.
    """
    check_name(name)
    host = name.lower().removesuffix(".pem")
    renewed = cli.client().fetch(RenewedCertificate, "POST", f"/v1/certificates/{host}/renew", timeout_s=RENEW_S_MAX)
    cli.show(renewed, _lines, lambda _: [host])


def _lines(renewed: RenewedCertificate, display: Display) -> list[str]:
    issuer, validity = strip_controls(renewed["issuer"]), span(renewed["expires_at"] - display.now)
    return [f"{renewed['name']} has a new certificate from {issuer}, which expires in {validity}"]
