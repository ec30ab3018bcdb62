"""Reads and validates the destination options of `hw alert mail` and `hw alert webhook`."""

import os
import re
from collections.abc import Collection, Iterable
from pathlib import Path
from urllib.parse import urlsplit

from headworks.config.reading.text_files import read_text
from headworks.errors import Refused
from headworks.foundation.plaintext import admit_plaintext, split_opt_out
from headworks.foundation.redact import is_secret_name
from headworks.notifications.destinations import MAIL_PORTS, Encryption, MailServer

HEADER = re.compile(r"([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*([\x20-\x7e]*)")


def read_headers(lines: Iterable[str], path: str | None) -> dict[str, str]:
    """Parse the given `Name: value` lines and those in the file."""
    headers = {}
    for number, line in enumerate(filter(str.strip, [*lines, *(secret_in(path).splitlines() if path else ())]), 1):
        header = HEADER.fullmatch(line.strip())
        if header is None:  # the line may hold a secret, so the error omits it
            raise Refused(f"cannot read header {number}", hint="write it as `Name: value`")
        headers[header[1]] = header[2]
    return headers


def read_url(argument: str | None, path: str | None) -> str:
    """Return the validated URL from the argument, the file or WEBHOOK_URL, in that order."""
    url = (argument or (secret_in(path) if path else os.environ.get("WEBHOOK_URL", ""))).strip()
    if path and not url:
        raise Refused(f"cannot post without a URL: {path} is empty")
    if not url:
        raise Refused(
            "cannot post without a URL", hint="pass the URL as an argument, in WEBHOOK_URL, or with --url-file"
        )
    try:
        parts = urlsplit(url)
        parts.port  # noqa: B018 - raises ValueError if it is not a number
    except ValueError as error:
        raise Refused(f"cannot use this URL: {error}") from None
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise Refused("cannot use this URL", hint="write https://HOST/PATH")
    if parts.username or parts.password:
        raise Refused(
            "cannot use a URL with a password", hint="put `Authorization: …` in a file and pass it with --header-file"
        )
    if not url.isascii() or any(character <= " " for character in url):
        raise Refused("cannot use this URL: it contains characters that must be percent-encoded")
    return url


def admit_webhook(url: str, headers: Collection[str], *, has_header_file: bool) -> str:
    """Return the URL without its opt-out. Raises Refused if the headers would expose credentials."""
    has_login = has_header_file or any(name.lower() == "authorization" or is_secret_name(name) for name in headers)
    return admit_plaintext(url, "use https://", has_login=has_login) if url.lower().startswith("http://") else url


def parse_server(address: str, *, starttls: bool, tls: bool, user: str, password_file: str | None) -> MailServer:
    """Validate `HOST[:PORT]` and the login options. The password comes from the file or from SMTP_PASSWORD."""
    if starttls and tls:
        raise Refused(
            "cannot use --starttls and --tls together", hint="use --starttls for port 587 or --tls for port 465"
        )
    encryption: Encryption = "starttls" if starttls else "tls" if tls else "none"
    match = re.fullmatch(r"(?:\[([^\]]+)\]|([^:\s\[\]]+))(?::(\d{1,5}))?", split_opt_out(address)[0])
    if match is None or int(match[3] or 1) not in range(1, 65536):
        raise Refused(f"cannot use {address!r} as a mail server", hint="write HOST or HOST:PORT")
    host, port = match[1] or match[2], int(match[3] or MAIL_PORTS[encryption])
    password = secret_in(password_file) if password_file else os.environ.get("SMTP_PASSWORD", "")
    if user and not password:
        raise Refused(
            f"cannot log in as {user} without a password", hint="set SMTP_PASSWORD or pass --password-file FILE"
        )
    if user and encryption == "none":
        admit_plaintext(address, "add --starttls or --tls", has_login=True, hosts=[host])
    return MailServer(host, port, encryption, user, password)


def secret_in(path: str) -> str:
    """Read a file that holds a password, a URL or headers, without its trailing newline."""
    text = read_text(Path(path), f"file {path}")
    if text is None:
        raise Refused(f"cannot read {path}: no such file")
    return text.rstrip("\r\n")
