"""Mails a report: its summary as text and HTML, with the workbook attached."""

from pathlib import Path

from headworks.config.outbound import read_outbound
from headworks.config.secrets import expand_url
from headworks.errors import Refused
from headworks.historian.reports.display import range_text
from headworks.historian.reports.running import ComputedReport
from headworks.historian.reports.summary import summary_of
from headworks.historian.reports.summary_mail import html_text, plain_text
from headworks.historian.reports.workbook import MEDIA_TYPE
from headworks.model.history.reports import ReportSpec
from headworks.notifications.destinations import MailDestination, parse_destination
from headworks.notifications.mail import Attachment, Letter, Mail
from headworks.operations.alarms.mail_progress import send_mail

WORKBOOK_BYTES_MAX = 15_000_000  # servers usually refuse mails above 20 MB, which includes the encoding
RETRY_S = 60.0


def destination_of(home: Path, report: ReportSpec) -> MailDestination:
    """The report's `to`, with its secrets. Raises Refused."""
    failure = f"cannot send the report {report.name}"
    if not report.to:
        raise Refused(f"{failure}: it has no recipients", hint="add `to: smtp://HOST?to=ADDRESS` to the report")
    if not isinstance(destination := parse_destination(expand_url(str(home), report.to)), MailDestination):
        raise Refused(f"{failure}: `to` is not a mail URL", hint="write smtp://HOST?to=ADDRESS")
    return destination


def send_report(home: Path, report: ComputedReport, workbook: bytes) -> list[str]:
    """Return the recipients. The retry of a task skips those that an earlier run has reached."""
    spec, calendar, span, _ = report
    if len(workbook) > WORKBOOK_BYTES_MAX:
        message = f"cannot send the report {spec.name}: its workbook exceeds {WORKBOOK_BYTES_MAX // 10**6} MB"
        raise Refused(message, hint="choose longer periods with --per")
    server, sender, recipients = destination_of(home, spec)
    attachment = Attachment(f"{spec.name}-{calendar.local(span.start):%Y-%m-%d}.xlsx", MEDIA_TYPE, workbook)
    letter = letter_of(report)._replace(attachments=(attachment,))
    mail = Mail(server, sender, recipients, letter, outbound=read_outbound(home))
    return send_mail(mail, [{"report": spec.name, "from": span.start, "until": span.stop}], RETRY_S, "report")


def letter_of(report: ComputedReport) -> Letter:
    """The summary of a report."""
    spec, calendar, span, result = report
    subject = " ".join(f"{spec.title}: {range_text(span, calendar)}".split())
    summary, closing = summary_of(report), "The attached workbook has every row."
    return Letter(
        f"{subject} (with warnings)" if result.warnings else subject,
        plain_text(summary, closing),
        html_text(summary, closing),
    )
