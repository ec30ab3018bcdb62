"""The remote `hw console`: forwards a port of the client to a console that listens only on the server's loopback."""

import signal
from urllib.parse import urlsplit

from headworks.cli.commands.console import login_link
from headworks.cli.context import CliContext
from headworks.cli.remote.caller import RemoteCaller
from headworks.client.grant import as_platform
from headworks.errors import Denied


def open_console(cli: CliContext, caller: RemoteCaller, *, viewer: bool) -> None:
    """Print a login link, and keep its tunnel open until the command is interrupted."""
    client = cli.client()
    response = login_link(client, "viewer" if viewer else "operator")
    url = urlsplit(response["url"])
    needs_tunnel = url.scheme == "http" and url.hostname in ("127.0.0.1", "localhost", "::1")
    if needs_tunnel:
        with as_platform():
            settings = (client.config()["spec"] or {}).get("console") or {}
        if settings.get("proxy") and cli.is_restricted:  # the tunnel could pass for the proxy and claim any user
            raise Denied("cannot forward the console: it trusts a reverse proxy", hint="open it through that proxy")
        port = caller.forward_port(str(url.hostname), url.port or 80)
        response["url"] = url._replace(netloc=f"127.0.0.1:{port}").geturl()
    cli.show(response, lambda data, _: [data["url"]], lambda data: [data["url"]])
    if cli.is_person:
        advice = "; the console is forwarded until you press Ctrl-C" if needs_tunnel else ""
        cli.message(f"this single-use link expires in 10 minutes{advice}", "dim")
    while needs_tunnel:
        signal.pause()
