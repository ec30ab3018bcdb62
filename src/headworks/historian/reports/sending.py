"""Sends a report: by mail as text and HTML with the workbook attached, and to a chat or webhook as text."""

import socket
from functools import partial
from pathlib import Path
from urllib.parse import quote

from headworks.config.outbound import read_outbound
from headworks.errors import Error, Refused
from headworks.foundation.outbound import Outbound
from headworks.historian.reports.display import range_text
from headworks.historian.reports.running import ComputedReport
from headworks.historian.reports.summary import summary_of
from headworks.historian.reports.summary_mail import chat_items, html_text, plain_text
from headworks.historian.reports.workbook import MEDIA_TYPE
from headworks.model.alarms.notifications import destination_id
from headworks.model.history.reports import ReportSpec
from headworks.model.specs import PlatformSpec
from headworks.notifications import apprise_service
from headworks.notifications.delivery import deliver
from headworks.notifications.destinations import (
    AppriseDestination,
    MailDestination,
    WebDestination,
    recipient_name,
)
from headworks.notifications.mail import Attachment, Letter, Mail
from headworks.notifications.message import Alert
from headworks.notifications.pagers import PagerDestination
from headworks.notifications.webhook import Webhook
from headworks.operations.alarms.mail_progress import progress_for, send_to_rest
from headworks.system.alarms.sender import resolve

WORKBOOK_BYTES_MAX = 15_000_000  # servers usually refuse mails above 20 MB, which includes the encoding
RETRY_S = 60.0

type ReportDestination = MailDestination | WebDestination | AppriseDestination


def destinations_of(home: Path, platform: PlatformSpec, report: ReportSpec) -> dict[str, ReportDestination]:
    """The report's `to`, or else `alerts.to`, by their URLs as written. A report opens no incident in a pager."""
    urls = [report.to] if report.to else platform.alerts.unfiltered
    resolved = {url: resolve(home, url) for url in urls}
    destinations = {url: item for url, item in resolved.items() if not isinstance(item, PagerDestination)}
    if not destinations:
        hint = "add `to: smtp://HOST?to=ADDRESS` to `alerts:`, or to the report"
        raise Refused(f"cannot send the report {report.name}: it has no recipients", hint=hint)
    return destinations


def send_report(home: Path, platform: PlatformSpec, report: ComputedReport, workbook: bytes) -> list[str]:
    """Return the recipients. One that fails blocks no other, and a task's retry skips those that it has reached."""
    spec, _, span, _ = report
    outbound, recipients, errors = read_outbound(home), list[str](), list[Error]()
    with progress_for([{"report": spec.name, "from": span.start, "until": span.stop}]) as reached:
        for url, destination in destinations_of(home, platform, spec).items():
            try:
                if isinstance(destination, MailDestination):
                    mail = Mail(*destination, _with_workbook(report, workbook), outbound=outbound)
                    recipients += send_to_rest(mail, reached, RETRY_S, "report")
                elif destination_id(url) not in reached:
                    _post(destination, message_of(platform, report), outbound)
                    reached.add(destination_id(url))
                    recipients.append(recipient_name(url) or "a webhook")
            except Error as error:
                errors.append(error)
        if errors:
            raise errors[0]
    return recipients


def _with_workbook(report: ComputedReport, workbook: bytes) -> Letter:
    spec, calendar, span, _ = report
    if len(workbook) > WORKBOOK_BYTES_MAX:
        message = f"cannot send the report {spec.name}: its workbook exceeds {WORKBOOK_BYTES_MAX // 10**6} MB"
        raise Refused(message, hint="choose longer periods with --per")
    attachment = Attachment(f"{spec.name}-{calendar.local(span.start):%Y-%m-%d}.xlsx", MEDIA_TYPE, workbook)
    return letter_of(report)._replace(attachments=(attachment,))


def _post(destination: WebDestination | AppriseDestination, message: Alert, outbound: Outbound) -> None:
    if isinstance(destination, AppriseDestination):
        deliver(partial(apprise_service.send, destination.url, message, outbound), RETRY_S, "report")
    else:
        url, headers, form, ca = destination
        deliver(Webhook(url, headers, form, message, ca=ca, outbound=outbound).send, RETRY_S, "report")


def letter_of(report: ComputedReport) -> Letter:
    """The summary of a report as a mail."""
    summary, closing = summary_of(report), "The attached workbook has every row."
    return Letter(_subject(report), plain_text(summary, closing), html_text(summary, closing))


def message_of(platform: PlatformSpec, report: ComputedReport) -> Alert:
    """The summary of a report in the form of an alert's message."""
    console = platform.console.link_url if platform.console else ""
    link = console and f"{console}/#/reports/{quote(report.spec.name)}"
    subject = _subject(report)
    return Alert(platform.name, socket.gethostname(), subject, chat_items(subject, summary_of(report), link))


def _subject(report: ComputedReport) -> str:
    spec, calendar, span, result = report
    subject = " ".join(f"{spec.title}: {range_text(span, calendar)}".split())
    return f"{subject} (with warnings)" if result.warnings else subject
