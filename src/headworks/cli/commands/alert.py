"""`hw alert`: lists, acknowledges and silences alerts, tests `alerts.to`, and sends the events that trigger a task."""

import time
from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import quote

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option, known_names, output_options, search_option
from headworks.cli.text import Display
from headworks.client import ANY_BYTES, Client
from headworks.client.responses import (
    Acknowledged,
    AlertHistory,
    Alerts,
    AlertShape,
    AlertTable,
    NotificationTest,
    OneEpisode,
    RetiredDevice,
    SilencePreview,
    Silences,
    StoredSilence,
)
from headworks.errors import Error, NotFound, Refused
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import strip_controls
from headworks.foundation.outbound import DIRECT, Outbound
from headworks.notifications.message import Alert, Record
lazy from headworks.cli.alarms.alert_list import (
    PRUNED,
    acknowledged_view,
    history_view,
    lines_of,
    print_history_csv,
    retired_view,
    silence_view,
    silences_view,
    view,
)
lazy from headworks.cli.alarms.episode_view import episode_view
lazy from headworks.client.find_home import find_home
lazy from headworks.config.outbound import read_outbound
lazy from headworks.model.alarms.controls import matches_alert
lazy from headworks.notifications.delivery import deliver
lazy from headworks.notifications.destinations import format_for
lazy from headworks.notifications.mail import Mail
lazy from headworks.notifications.webhook import Webhook
lazy from headworks.operations.alarms.mail_progress import send_mail
lazy from headworks.operations.alarms.options import admit_webhook, parse_server, read_headers, read_url
lazy from headworks.operations.alarms.task_input import build_alert, read_records, sample_alert
lazy from headworks.operations.times import ahead, instant, seconds_of

HISTORY_LIMIT = 50
TIMEOUT_S = 60.0
TEST_TIMEOUT_S = 90.0  # longer than the deadline of a delivery attempt


def _delivery_options[Function: Callable[..., Any]](function: Function) -> Function:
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
    """List, acknowledge, silence and send alerts.

    To be notified, set `alerts.to` in platform.yaml. For other events, use `mail` or `webhook` as the command of a task
    that they trigger. These send one message that covers all triggering events, and exit with status 1 if delivery
    fails, so the task's `retries:` apply.
    """


@declare(role="viewer", recorded=None)
@alert.command()
@click.option("--all", "is_all", is_flag=True, help="Include all nodes and every key of a flood, most urgent first.")
@search_option
@output_options
@click.pass_obj
def ls(cli: CliContext, is_all: bool, search: str | None) -> None:
    """List open alerts, and alarms that have ended unacknowledged.

    A problem becomes an alert after the delay in `alerts: {after: …}`, or immediately if a unit has failed and will not
    be retried. Units that wait for a failed dependency do not raise separate alerts.
    """
    cli.show(
        cli.client().fetch(Alerts, "GET", "/v1/alerts", all=int(is_all or bool(search)), search=search),
        partial(view, is_search=bool(search)),
        lambda response: [entry["about"] for entry in response["alerts"]],
    )


@declare(role="responder", recorded="by_api")
@alert.command()
@click.argument("name", shell_complete=known_names)
@click.option("--note", default="", metavar="TEXT", help="A note shown to other users.")
@click.option("--release", is_flag=True, help="Withdraw the acknowledgement.")
@output_options
@click.pass_obj
def ack(cli: CliContext, name: str, note: str, release: bool) -> None:
    """Acknowledge an alert.

    NAME is a unit, a failed device or an ID, as listed by `hw alert ls`. Reminders stop, and other users see who
    acknowledged the alert. The ID of an episode leaves later episodes unacknowledged. A pattern with `*`, such as
    'rule:hot:*', acknowledges every matching alert.
    """
    body = {"note": note, "release": release}
    if "*" in name:
        _acknowledge_matching(cli, name, body)
        return
    response = cli.client().fetch(AlertShape, "POST", f"/v1/alerts/{quote(name, errors=ANY_BYTES)}", body)
    cli.show(response, lines_of, lambda entry: [entry["about"]])


def _acknowledge_matching(cli: CliContext, pattern: str, body: dict[str, Any]) -> None:
    current = cli.client().fetch(Alerts, "GET", "/v1/alerts", all=1)
    listed = current["alerts"] + ([] if body["release"] else current.get("ended", []))
    seen = {entry["about"]: entry["episode"] for entry in listed if matches_alert(pattern, entry["about"])}
    if not seen:
        raise NotFound(f"cannot find an alert for {pattern}", hint="list alerts with `hw alert ls`", code="no_alert")
    request = {**body, "alerts": list(seen), "episodes": seen}
    response = cli.client().fetch(Acknowledged, "POST", "/v1/acknowledgements", request)
    cli.show(response, acknowledged_view, lambda response: [entry["about"] for entry in response["alerts"]])


@declare(role="responder", recorded="by_api")
@alert.command()
@click.argument("pattern", default="")
@click.option(
    "-l", "--label", "labels", multiple=True, metavar="SELECTOR", help="Only devices with this label, such as `line=2`."
)
@click.option("--for", "duration", required=True, metavar="DURATION", help="How long it lasts, such as `2h`.")
@click.option("--from", "start", metavar="TIME", help="When it begins, such as `22:00` (default: now).")
@click.option("--note", default="", metavar="TEXT", help="A note shown to other users.")
@output_options
@click.pass_obj
def silence(
    cli: CliContext, pattern: str, duration: str, start: str | None, note: str, *, labels: tuple[str, ...]
) -> None:
    """Suppress notifications for a limited time.

    PATTERN names a device (pump-3, 'pump-*'), a rule, a unit, a label ('district=Old town') or the ID of an alert, on
    all nodes. Case and accents are ignored, but names must be complete. Silenced alerts stay listed, and are sent again
    if they are still open at the end. With --label, PATTERN is optional.
    """
    if not (pattern or labels):
        raise click.UsageError("Missing argument 'PATTERN' or option '--label'.")
    if (duration_s := seconds_of(duration)) is None:
        raise Refused(f"cannot use {duration!r} as a duration", hint="write `30m`, `2h` or `7d`")
    from_at = ahead(start, time.time()) if start else None
    body: dict[str, object] = {"pattern": pattern or "*", "duration_s": duration_s, "from_at": from_at, "note": note}
    if labels:
        body["labels"] = labels
    response = cli.client().fetch(StoredSilence, "POST", "/v1/silences", body)
    cli.show(response, silence_view, lambda response: [response["silence"]["id"]])


@declare(role="viewer", recorded=None)
@alert.command()
@search_option
@output_options
@click.pass_obj
def silences(cli: CliContext, search: str | None) -> None:
    """List active and planned silences."""
    response = cli.client().fetch(Silences, "GET", "/v1/silences", search=search)
    cli.show(response, silences_view, lambda response: [entry["id"] for entry in response["silences"]])


@declare(role="responder", recorded="by_api")
@alert.command()
@click.argument("name")
@output_options
@click.pass_obj
def unsilence(cli: CliContext, name: str) -> None:
    """End or cancel a silence.

    NAME is its ID or pattern, as listed by `hw alert silences` or as given to `hw alert silence`.
    """
    stored = cli.client().fetch(Silences, "GET", "/v1/silences", all=1)["silences"]
    named = [entry for entry in stored if name in (entry["id"], entry["pattern"])]
    if not named:
        title = cli.client().fetch(SilencePreview, "GET", "/v1/silences/preview", pattern=name)["title"]
        named = [entry for entry in stored if entry["pattern"] == title]
    last = sorted(named, key=lambda entry: entry["until_at"])[-1:]
    ids = [entry["id"] for entry in [entry for entry in named if entry["state"] != "expired"] or last]
    if not ids:
        raise NotFound(f"cannot find the silence {name!r}", hint="run `hw alert silences`", code="no_silence")
    if len(ids) > 1:
        raise Refused(f"cannot choose among the silences of {name!r}", hint=f"name one of: {', '.join(ids)}")
    cli.show(
        cli.client().fetch(StoredSilence, "POST", f"/v1/silences/{ids[0]}", {"by": ""}), silence_view, lambda _: ids
    )


@declare(role="viewer", recorded=None)
@alert.command()
@click.argument("pattern", default="")
@click.option("--since", metavar="TIME", help="Such as `12h` or `yesterday 18:00` (default: a week before the end).")
@click.option("--until", metavar="TIME", help="The end of the period (default: now).")
@click.option(
    "-l", "--label", "labels", multiple=True, metavar="SELECTOR", help="Only devices with this label, such as `line=2`."
)
@click.option(
    "--limit", type=click.IntRange(0, 50_000), metavar="N", help="List at most N episodes (default: 50, or all as CSV)."
)
@click.option("--csv", "is_csv", is_flag=True, help="Print the episodes as CSV.")
@search_option
@output_options
@click.pass_obj
def history(
    cli: CliContext,
    pattern: str,
    *,
    since: str | None,
    until: str | None,
    labels: tuple[str, ...],
    limit: int | None,
    is_csv: bool,
    search: str | None,
) -> None:
    """List the episodes of alerts, and rank the most frequent ones.

    Each violation of a rule is an episode. PATTERN is the whole name of a device, rule or unit, an ID, or a glob.
    """
    period = {name: max(0.0, instant(text, time.time())) for name, text in (("since", since), ("until", until)) if text}
    query: dict[str, Any] = {"pattern": pattern, "label": labels, "search": search, **period}
    if is_csv:
        table = cli.client().fetch(AlertTable, "GET", "/v1/alerts/history/table", limit=limit, **query)
        print_history_csv(table)
        if table["more"]:
            cli.message(PRUNED, "yellow")
        cli.finish(table)
        return
    query["limit"] = HISTORY_LIMIT if limit is None else limit
    response = cli.client().fetch(AlertHistory, "GET", "/v1/alerts/history", **query)
    cli.show(response, history_view, lambda response: [entry["about"] for entry in response["episodes"]])


@declare(role="viewer", recorded=None)
@alert.command()
@click.argument("episode")
@output_options
@click.pass_obj
def show(cli: CliContext, episode: str) -> None:
    """Show an episode with its peak, messages and notes.

    EPISODE is an ID from `hw alert history`.
    """
    cli.show(cli.client().fetch(OneEpisode, "GET", _episode_path(episode)), episode_view, lambda _: [episode])


@declare(role="responder", recorded="by_api")
@alert.command("note")
@click.argument("episode")
@click.argument("text")
@output_options
@click.pass_obj
def add_note(cli: CliContext, episode: str, text: str) -> None:
    """Add a note to an open or past episode.

    EPISODE is an ID from `hw alert history`.
    """
    response = cli.client().fetch(OneEpisode, "POST", f"{_episode_path(episode)}/notes", {"note": text})
    cli.show(response, episode_view, lambda _: [episode])


def _episode_path(id: str) -> str:
    if not (id.isascii() and id.isalnum()):
        hint = "list episodes with `hw alert history`"
        raise NotFound(f"cannot find the episode {id[:80]!r}", hint=hint, code="no_episode")
    return f"/v1/episodes/{id}"


@declare(role="operator", recorded="by_api")
@alert.command()
@click.argument("key")
@click.option("--note", default="", metavar="TEXT", help="A note for the history.")
@output_options
@click.pass_obj
def retire(cli: CliContext, key: str, note: str) -> None:
    """Remove a device from all rules and from the live values.

    KEY is the key of its records, or the value of a rule's `by`. Its alerts are resolved, and its data stays in topics
    and tables. The device returns with its next valid reading.
    """
    response = cli.client().fetch(RetiredDevice, "POST", "/v1/retirements", {"key": key, "note": note})
    cli.show(response, retired_view, lambda response: [response["key"]])


@declare(role="admin", recorded=None)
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


@declare(role=None, recorded=None)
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
    relay = parse_server(server, **{name: options[name] for name in ("starttls", "tls", "user", "password_file")})
    message, records = _input(cli, is_test=options["is_test"])
    recipients = send_mail(Mail(relay, sender, to, message, outbound=_outbound(cli)), records, options["timeout_s"])
    cli.message(f"sent to {', '.join(recipients)}" if recipients else "all recipients already have this alert")


@declare(role=None, recorded=None)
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
    url, headers = read_url(url, url_file), read_headers(options["headers"], options["header_file"])
    url = admit_webhook(url, headers, has_header_file=bool(options["header_file"]))
    message, _ = _input(cli, is_test=options["is_test"])
    form = options["form"] or format_for(url)
    deliver(Webhook(url, headers, form, message, outbound=_outbound(cli)).send, options["timeout_s"])
    cli.message("sent")


def _outbound(cli: CliContext) -> Outbound:
    """The setting of the selected platform. These commands also work without one."""
    try:
        return read_outbound(find_home(cli.home_given))
    except Error, OSError:
        return DIRECT


def _input(cli: CliContext, *, is_test: bool) -> tuple[Alert, list[Record]]:
    if not is_test:
        records = read_records()
        return build_alert(cli.home, records), records
    try:
        return sample_alert(cli.home), []
    except Error:
        return sample_alert(None), []
