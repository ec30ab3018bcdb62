"""`hw alert`: lists and acknowledges alerts, tests `alerts.to`, and sends the events that trigger a task."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import click

from headworks.cli.context import CliContext
from headworks.cli.options import home_option, known_names, output_options
from headworks.cli.text import Display
from headworks.client import ANY_BYTES, Client
from headworks.client.responses import Alerts, AlertShape, NotificationTest
from headworks.errors import Error
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import strip_controls
from headworks.foundation.outbound import DIRECT, Outbound
from headworks.notifications.message import Alert, Record

Function = TypeVar("Function", bound=Callable[..., Any])
TIMEOUT_S = 60.0
TEST_TIMEOUT_S = 90.0  # longer than the deadline of a delivery attempt


def _delivery_options(function: Function) -> Function:
    """Add the options shared by `mail` and `webhook`."""
    for option in (
        click.option(
            "--timeout",
            "timeout_s",
            type=click.FloatRange(min=0),
            default=TIMEOUT_S,
            show_default=True,
            metavar="SECONDS",
            help="Retry failed deliveries for this long.",
        ),
        click.option("--test", "is_test", is_flag=True, help="Send a test alert."),
    ):
        function = option(function)
    return home_option(function)


@click.group()
def alert() -> None:
    """List, acknowledge and send alerts.

    To be notified, set `alerts.to` in platform.yaml. For other events, use `mail` or `webhook` as the command of a task
    that they trigger. These send one message that covers all triggering events, and exit with status 1 if delivery
    fails, so the task's `retries:` apply.
    """


@alert.command()
@output_options
@click.pass_obj
def ls(cli: CliContext) -> None:
    """List open alerts.

    A problem becomes an alert after the delay in `alerts: {after: …}`, or immediately if a unit has failed and will not
    be retried. Units that wait for a failed dependency do not raise separate alerts.
    """
    from headworks.cli.alert_list import view

    cli.show(
        cli.client().fetch(Alerts, "GET", "/v1/alerts"),
        view,
        lambda response: [entry["about"] for entry in response["alerts"]],
    )


@alert.command()
@click.argument("name", shell_complete=known_names)
@click.option("--note", default="", metavar="TEXT", help="A note shown to other users.")
@click.option("--release", is_flag=True, help="Withdraw the acknowledgement.")
@output_options
@click.pass_obj
def ack(cli: CliContext, name: str, note: str, release: bool) -> None:
    """Acknowledge an alert.

    NAME is a unit or the ID of a condition, as listed by `hw alert ls`. Reminders stop, and other users see who
    acknowledged the alert.
    """
    from urllib.parse import quote

    from headworks.cli.alert_list import lines_of

    body = {"note": note, "release": release}
    response = cli.client().fetch(AlertShape, "POST", f"/v1/alerts/{quote(name, errors=ANY_BYTES)}", body)
    cli.show(response, lines_of, lambda entry: [entry["about"]])


@alert.command()
@output_options
@click.pass_obj
def test(cli: CliContext) -> None:
    """Send a test alert to every destination of `alerts.to`.

    Exits with status 1 if a delivery fails.
    """
    response = Client(cli.home, read_s=TEST_TIMEOUT_S).fetch(NotificationTest, "POST", "/v1/notifications/test")
    cli.show(response, _test_view)
    if any(result["error"] for result in response["destinations"]):
        raise click.exceptions.Exit(Exit.FAILED)


def _test_view(response: NotificationTest, display: Display) -> list[str]:
    lines = []
    for result in response["destinations"]:
        mark = display.paint("✗", "red") if result["error"] else display.paint("✓", "green")
        lines.append(f"{mark} destination {result['number']}: {strip_controls(result['error']) or 'sent'}")
        lines += [f"    {strip_controls(result['hint'])}"] if result["hint"] else []
    return lines


@alert.command()
@click.option("--to", multiple=True, required=True, metavar="ADDRESS", help="Recipient. Repeatable.")
@click.option("--server", required=True, metavar="HOST[:PORT]", help="SMTP server.")
@click.option("--from", "sender", metavar="ADDRESS", help="Sender address (default: headworks@HOSTNAME).")
@click.option("--starttls", is_flag=True, help="Encrypt the connection with STARTTLS (port 587).")
@click.option("--tls", is_flag=True, help="Use implicit TLS (port 465).")
@click.option(
    "--user",
    default="",
    metavar="NAME",
    help="SMTP user name. The password is read from SMTP_PASSWORD or --password-file.",
)
@click.option("--password-file", metavar="FILE", help="Read the password from this file.")
@_delivery_options
@click.pass_obj
def mail(cli: CliContext, /, to: tuple[str, ...], server: str, sender: str | None, **options: Any) -> None:
    """Send an alert by email."""
    from headworks.notifications.mail import Mail
    from headworks.operations.alerts.mail_progress import send_mail
    from headworks.operations.alerts.options import parse_server

    relay = parse_server(server, **{name: options[name] for name in ("starttls", "tls", "user", "password_file")})
    message, records = _input(cli, is_test=options["is_test"])
    recipients = send_mail(Mail(relay, sender, to, message, outbound=_outbound(cli)), records, options["timeout_s"])
    cli.message(f"sent to {', '.join(recipients)}" if recipients else "all recipients already have this alert")


@alert.command()
@click.argument("url", required=False)
@click.option("--url-file", metavar="FILE", help="Read the URL from this file.")
@click.option("--header", "headers", multiple=True, metavar="'NAME: VALUE'", help="Add an HTTP header. Repeatable.")
@click.option(
    "--header-file", metavar="FILE", help="Read HTTP headers, such as credentials, from this file, one per line."
)
@click.option(
    "--format",
    "form",
    type=click.Choice(["slack", "teams", "discord", "text", "json"]),
    help="Payload format (default: detected from the URL's host, otherwise json).",
)
@_delivery_options
@click.pass_obj
def webhook(cli: CliContext, /, url: str | None, url_file: str | None, **options: Any) -> None:
    """Post an alert to a webhook.

    Webhook URLs are often secret, and other users can read the command line. Omit URL to read it from a file or from
    the environment variable WEBHOOK_URL.
    """
    from headworks.notifications.delivery import deliver
    from headworks.notifications.destinations import format_for
    from headworks.notifications.webhook import Webhook
    from headworks.operations.alerts.options import read_headers, read_url

    url, headers = read_url(url, url_file), read_headers(options["headers"], options["header_file"])
    message, _ = _input(cli, is_test=options["is_test"])
    form = options["form"] or format_for(url)
    deliver(Webhook(url, headers, form, message, outbound=_outbound(cli)).send, options["timeout_s"])
    cli.message("sent")


def _outbound(cli: CliContext) -> Outbound:
    """The setting of the selected platform. These commands also work without one."""
    from headworks.client.find_home import find_home
    from headworks.config.outbound import read_outbound

    try:
        return read_outbound(find_home(cli.home_given))
    except (Error, OSError):
        return DIRECT


def _input(cli: CliContext, *, is_test: bool) -> tuple[Alert, list[Record]]:
    from headworks.operations.alerts.task_input import build_alert, read_records, sample_alert

    if not is_test:
        records = read_records()
        return build_alert(cli.home, records), records
    try:
        return sample_alert(cli.home), []
    except Error:
        return sample_alert(None), []
