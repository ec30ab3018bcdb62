"""Sends an alert or a report by SMTP.

The server accepts or rejects each recipient separately, so a retry goes only to the rejected ones.
"""

import base64
import smtplib
import socket
import ssl
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager, suppress
from email.message import EmailMessage
from email.utils import formatdate, make_msgid
from typing import NamedTuple, NoReturn

from headworks.errors import Refused
from headworks.foundation.outbound import DIRECT, Outbound
from headworks.notifications.delivery import Undelivered
from headworks.notifications.destinations import MAIL_ADDRESS, MailServer
from headworks.notifications.message import Alert, text_of
from headworks.notifications.trust import client_context, untrusted

AUTH_CONTINUE, AUTH_SUCCEEDED = 334, 235
LOGIN_RETRY_S = 900.0  # frequent attempts with a wrong password can lock the account


class Attachment(NamedTuple):
    """A file in a mail."""

    name: str
    media_type: str
    content: bytes


class Letter(NamedTuple):
    """The content of a mail. `html` is an alternative to the text."""

    subject: str
    text: str
    html: str = ""
    attachments: tuple[Attachment, ...] = ()


class Mail:
    """One message to several addresses."""

    def __init__(
        self,
        server: MailServer,
        sender: str | None,
        to: tuple[str, ...],
        content: Alert | Letter,
        *,
        outbound: Outbound = DIRECT,
    ) -> None:
        self._outbound = outbound  # only its CAs apply
        sender = sender or f"headworks@{socket.gethostname()}"
        for address in (*to, sender):
            if not MAIL_ADDRESS.fullmatch(address):
                hint = "use a plain address such as ops@example.org, and repeat --to for each recipient"
                raise Refused(f"cannot send mail to or from {address!r}", hint=hint)
        self._server, self._sender, self._to, self.pending = server, sender, to, list(to)
        letter = content if isinstance(content, Letter) else Letter(content.subject, text_of(content))
        self._message = EmailMessage()
        self._message["Subject"] = letter.subject
        self._message["From"] = sender
        self._message["To"] = ", ".join(to)
        self._message["Date"] = formatdate(localtime=True)
        self._message["Message-ID"] = make_msgid(domain=sender.rpartition("@")[2] or None)
        self._message["Auto-Submitted"] = "auto-generated"  # suppresses automatic replies
        self._message.set_content(letter.text, cte=None if letter.text.isascii() else "quoted-printable")
        if letter.html:
            self._message.add_alternative(letter.html, subtype="html", cte="quoted-printable")
        for name, media_type, data in letter.attachments:
            self._message.add_attachment(data, *media_type.split("/"), filename=name)

    @property
    def accepted_by(self) -> frozenset[str]:
        """The recipients that the server has accepted."""
        return frozenset(self._to) - set(self.pending)

    def leave_out(self, addresses: Collection[str]) -> None:
        """Skip recipients that already have the mail."""
        self.pending = [address for address in self.pending if address not in addresses]

    def send(self, timeout_s: float) -> None:
        """Make one attempt for the pending recipients."""
        server = self._server
        try:
            with self._connect(timeout_s) as connection:
                if server.user:
                    _log_in(connection, server.user, server.password)
                refused = connection.send_message(self._message, self._sender, self.pending)
        except ssl.SSLCertVerificationError as error:
            raise untrusted(server.host, error) from None
        except smtplib.SMTPRecipientsRefused as error:
            self._refuse(error.recipients)
        except smtplib.SMTPNotSupportedError as error:
            hint = "try another port or mode with `--server HOST:PORT`, `--starttls` or `--tls`"
            raise Undelivered(
                f"{server.host}:{server.port} does not support a required feature: {error}", hint=hint
            ) from None
        except smtplib.SMTPResponseException as error:
            hint = "check --user and the password" if isinstance(error, smtplib.SMTPAuthenticationError) else ""
            raise Undelivered(
                f"{server.host} rejected the message: {_reply_text(error.smtp_code, error.smtp_error)}",
                hint=hint,
                again=400 <= error.smtp_code < 500,
                wait_s=LOGIN_RETRY_S if hint and error.smtp_code >= 500 else 0.0,
                is_refusal=isinstance(error, smtplib.SMTPDataError) and error.smtp_code >= 500,
            ) from None
        except (OSError, smtplib.SMTPException) as error:
            reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
            raise Undelivered(f"cannot reach {server.host}:{server.port}: {reason}", again=True) from None
        else:
            if refused:
                self._refuse(refused)
            self.pending = []

    @contextmanager
    def _connect(self, timeout_s: float) -> Iterator[smtplib.SMTP]:
        server = self._server
        connection = (
            smtplib.SMTP_SSL(server.host, server.port, timeout=timeout_s, context=self._tls_context())
            if server.encryption == "tls"
            else smtplib.SMTP(server.host, server.port, timeout=timeout_s)
        )
        with closing(connection):
            if server.encryption == "starttls":
                connection.starttls(context=self._tls_context())
            try:
                yield connection
            finally:
                with suppress(OSError):  # the reply to QUIT does not change whether the mail was accepted
                    connection.quit()

    def _tls_context(self) -> ssl.SSLContext:
        return client_context(self._server.ca, self._outbound)

    def _refuse(self, refused: dict[str, tuple[int, bytes]]) -> NoReturn:
        """Report the rejected recipients, and limit the next attempt to them."""
        self.pending = list(refused)
        reasons = "; ".join(f"{name}: {_reply_text(*reply)}" for name, reply in refused.items())
        is_retryable = any(400 <= code < 500 for code, _ in refused.values())
        raise Undelivered(f"{self._server.host} rejected recipients: {reasons}", again=is_retryable)


def _log_in(connection: smtplib.SMTP, user: str, password: str) -> None:
    """Authenticate. smtplib supports only ASCII credentials, while SASL PLAIN (RFC 4616) specifies UTF-8."""
    if (user + password).isascii():
        connection.login(user, password)
        return
    connection.ehlo_or_helo_if_needed()
    offered = connection.esmtp_features.get("auth", "").upper().split()
    if "PLAIN" in offered:
        commands = [f"AUTH PLAIN {_base64('', user, password)}"]
    elif "LOGIN" in offered:
        commands = ["AUTH LOGIN", _base64(user), _base64(password)]
    else:
        raise smtplib.SMTPNotSupportedError("non-ASCII credentials require AUTH PLAIN or AUTH LOGIN")
    for command in commands:
        code, reply = connection.docmd(command)
        if code != AUTH_CONTINUE:
            break
    if code != AUTH_SUCCEEDED:
        raise smtplib.SMTPAuthenticationError(code, reply)


def _base64(*fields: str) -> str:
    return base64.b64encode("\0".join(fields).encode("utf-8", "surrogateescape")).decode()


def _reply_text(code: int, text: bytes | str) -> str:
    reply = text.decode("utf-8", "replace") if isinstance(text, bytes) else text
    return f"{code} {' '.join(reply.split())}"[:300]
