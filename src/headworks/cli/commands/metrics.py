"""`hw metrics`: prints the platform's metrics, or serves them for Prometheus to scrape.

The API also has them, but it listens on a Unix socket, which Prometheus cannot use, and a proxy in front of it would
expose control of the platform. This server exposes only the metrics.
"""

import json
import re
import socket
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import click

from headworks.cli.context import CliContext, print_lines
from headworks.cli.declaration import declare
from headworks.cli.options import home_option
from headworks.client import Client
from headworks.errors import Denied, Error, Refused, from_dict
from headworks.foundation.local_users import ALLOW_VARIABLE, Caller, LocalUsers, listed_users

TEXT = "text/plain; version=0.0.4; charset=utf-8"
READ_TIMEOUT_S = 5.0  # Prometheus's default scrape timeout is 10 s
REQUEST_TIMEOUT_S = 10.0  # for a client to send its request
PATHS = ("/", "/metrics")

allow_users_option = click.option(
    "--allow-users",
    metavar="USERS",
    envvar=ALLOW_VARIABLE,
    default="",
    help="Local users to admit besides root, the platform's user and those of units, separated by commas, or `*`.",
)


@declare(role="admin", recorded=None, server_parameters=("listen",))
@click.command()
@click.option(
    "--listen",
    metavar="HOST:PORT",
    help="Serve metrics on this address, such as 127.0.0.1:9464, until interrupted.",
)
@allow_users_option
@home_option
@click.pass_obj
def metrics(cli: CliContext, listen: str | None, allow_users: str) -> None:
    """Print platform and machine metrics in Prometheus format."""
    if listen is None:
        print_lines(read(cli.client()).splitlines())
        return
    host, port = address(listen)
    try:
        server = MetricsServer((host, port), cli.client(read_s=READ_TIMEOUT_S).at_once(), local_users(cli, allow_users))
    except OSError as error:
        raise Refused(f"cannot listen on {listen}: {error.strerror}", hint="specify a free local port") from None
    with server:
        cli.message(f"serving metrics at http://{listen}/metrics")
        server.serve_forever()


def local_users(cli: CliContext, allow_users: str) -> LocalUsers:
    """The users that a command with `--allow-users` admits."""
    return LocalUsers(cli.home, listed_users(allow_users), "`--allow-users '{}'` to the server's command")


def address(text: str) -> tuple[str, int]:
    """Parse `127.0.0.1:9464` or `[::1]:9464`."""
    match = re.fullmatch(r"(?:\[([0-9A-Fa-f:.]+)\]|([^\s:\[\]]+)):(\d{1,5})", text, re.ASCII)
    if match is None or int(match[3]) > 65535:
        raise Refused(f"cannot listen on {text!r}: invalid address", hint="use HOST:PORT, such as 127.0.0.1:9464")
    return match[1] or match[2], int(match[3])


def read(client: Client) -> str:
    """Fetch the metrics in text format. Raises the API's error on failure."""
    status, body = client.exchange("GET", "/v1/metrics")
    if status != HTTPStatus.OK:
        raise from_dict(json.loads(body))
    return body.decode()


class MetricsServer(ThreadingHTTPServer):
    """Serves GET /metrics."""

    daemon_threads = True

    def __init__(self, address: tuple[str, int], client: Client, users: LocalUsers) -> None:
        self.client = client
        self.users = users
        if ":" in address[0]:
            self.address_family = socket.AF_INET6
        super().__init__(address, Handler)


class Handler(BaseHTTPRequestHandler):
    """Handles a scrape request."""

    server: MetricsServer
    timeout = REQUEST_TIMEOUT_S

    def do_GET(self) -> None:
        """Fetch and return the current metrics."""
        if self.path.partition("?")[0] not in PATHS:
            self._respond(HTTPStatus.NOT_FOUND, "the metrics are at /metrics\n")
            return
        try:
            self.server.users.check(Caller(self.connection))
            self._respond(HTTPStatus.OK, read(self.server.client))
        except Denied as error:
            self._respond(HTTPStatus.FORBIDDEN, f"{error.message}; {error.hint}\n")
        except Error as error:
            self._respond(HTTPStatus.SERVICE_UNAVAILABLE, f"{error}\n")

    def do_HEAD(self) -> None:
        """Like GET, but without a body. Load balancers use it for health checks."""
        self.do_GET()

    def _respond(self, status: HTTPStatus, text: str) -> None:
        data = text.encode()
        self.send_response(status)
        self.send_header("Content-Type", TEXT)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else data)

    def log_message(self, format: str, *args: object) -> None:
        """Suppress the access log, since Prometheus scrapes every few seconds."""
