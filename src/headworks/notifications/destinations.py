"""Parses the URLs of `alerts.to` and `alerts.heartbeat`. Errors never quote a URL, because it may hold a credential.

https://[USER:PASSWORD@]HOST/PATH[#format=slack&token=TOKEN&ca=FILE]
smtp://[USER:PASSWORD@]HOST[:PORT]?to=ADDRESS,ADDRESS[&from=ADDRESS&starttls=false&ca=FILE]
smtps://…
apprise:APPRISE_URL
"""

import base64
import os
import re
from collections.abc import Collection
from typing import Literal, NamedTuple
from urllib.parse import SplitResult, unquote, urlsplit

import msgspec

from headworks.errors import Refused
from headworks.foundation.addresses import is_loopback
from headworks.foundation.plaintext import admit_plaintext
from headworks.notifications.apprise_pagers import ENDPOINTS, parse_pager
from headworks.notifications.pagers import PAGERS, PagerDestination

Encryption = Literal["none", "starttls", "tls"]
MAIL_PORTS = {"none": 25, "starttls": 587, "tls": 465}
MAIL_ADDRESS = re.compile(r"[^\s,;<>\"]+")
FORMAT_NAMES = ("slack", "teams", "discord", "text", "json")
SERVICES = {"hooks.slack.com": "slack", "webhook.office.com": "teams", "logic.azure.com": "teams"}
SERVICES |= {"powerplatform.com": "teams", "discord.com": "discord", "discordapp.com": "discord", "ntfy.sh": "text"}
URL_CHARS_MAX = 4000
APPRISE = "apprise:"
SYNTAX = "write https://HOST/PATH or smtp://HOST?to=ADDRESS"


class MailServer(msgspec.Struct, frozen=True):
    """How to reach an SMTP server."""

    host: str
    port: int
    encryption: Encryption = "none"
    user: str = ""
    password: str = ""
    ca: str = ""


class MailDestination(NamedTuple):
    """The recipients on one SMTP server."""

    server: MailServer
    sender: str | None
    recipients: tuple[str, ...]


class WebDestination(NamedTuple):
    """A URL without credentials and options, the headers that carry the credentials, and the payload format."""

    url: str
    headers: dict[str, str]
    format: str
    ca: str = ""


class AppriseDestination(NamedTuple):
    """A URL that only Apprise interprets."""

    url: str


Destination = MailDestination | WebDestination | PagerDestination | AppriseDestination


def parse_destination(url: str) -> Destination:
    """Raise Refused for an invalid URL."""
    if len(url) > URL_CHARS_MAX:
        raise Refused(f"the URL is longer than {URL_CHARS_MAX} characters")
    if not url.isascii() or not url.isprintable() or " " in url:
        raise Refused("the URL contains characters that must be percent-encoded")
    if url.startswith(APPRISE):
        url = url.removeprefix(APPRISE)
        return parse_pager(url) or AppriseDestination(url)
    try:
        parts = urlsplit(url)
        is_valid = bool(parts.hostname) and parts.port != 0 and bool((parts.hostname or "").encode("idna"))
    except ValueError:
        is_valid = False
    if not is_valid or parts.scheme not in ("http", "https", "smtp", "smtps"):
        raise Refused("the URL needs a supported scheme, a host and a valid port", hint=SYNTAX)
    return _parse_web(parts) if parts.scheme.startswith("http") else _parse_mail(parts)


def admit_destination(url: str) -> str:
    """Return the URL without its opt-out. Raises Refused if it exposes credentials."""
    scheme = url.partition("://")[0].lower()
    if scheme == "http":
        return admit_plaintext(url, "use https://", has_login=bool(re.search(r"^[^/]*//[^/?#]*@|[?#&]token=", url)))
    if scheme == "smtp" and re.search(r"[?&]starttls=false(&|$)", unquote(url)):
        return admit_plaintext(url, "remove `starttls=false`")
    return url


def recipient_name(written: str) -> str:
    """Name a configured URL for operators, without its credentials or path. Empty if it reveals nothing."""
    if secret := re.match(rf"(?:{APPRISE})?\$\{{secret:([^}}]+)\}}", written):
        return secret[1]
    try:
        destination = parse_destination(re.sub(r"\$\{[^}]*\}", "hidden", written))
    except Refused:
        return ""
    match destination:
        case MailDestination():
            return f"mail to {', '.join(destination.recipients)}"
        case WebDestination(format="json" | "text"):
            return f"webhook at {urlsplit(destination.url).hostname}"
        case WebDestination():
            return destination.format
        case PagerDestination():
            return destination.service
    return ""


def format_for(url: str) -> str:
    """The format of a known service, by its host; `json` for others."""
    parts = urlsplit(url)
    host = parts.hostname or ""
    form = next((form for name, form in SERVICES.items() if host == name or host.endswith(f".{name}")), "json")
    return "slack" if form == "discord" and parts.path.endswith("/slack") else form  # its Slack-compatible endpoint


def _pager_at(url: str) -> str:
    """Only these exact endpoints are pagers: other paths of their hosts accept any JSON."""
    for service, regions in ENDPOINTS.items():
        if url.rstrip("/") in regions.values():
            return "opsgenie" if service == "jira" else service
    return ""


def _parse_web(parts: SplitResult) -> WebDestination | PagerDestination:
    options, headers = _parse_options(parts.fragment, ("format", "token", "ca"), "#"), {}
    url = parts._replace(netloc=parts.netloc.rpartition("@")[2], fragment="").geturl()
    if "token" in options:
        if not re.fullmatch(r"[\x21-\x7e]+", options["token"]):
            raise Refused("the token must be printable ASCII without spaces")
        headers["Authorization"] = f"Bearer {options['token']}"
    elif "@" in parts.netloc:
        login = f"{unquote(parts.username or '')}:{unquote(parts.password or '')}"
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    form = options.get("format") or _pager_at(url) or format_for(url)
    if form in PAGERS:
        if "token" not in options:
            raise Refused("a pager needs its integration key", hint="add the option `#token=${secret:NAME}`")
        return PagerDestination(form, url, options["token"], options.get("ca", ""))
    if form not in FORMAT_NAMES:
        raise Refused("the URL has an unknown `format`", hint=f"allowed: {', '.join((*FORMAT_NAMES, *PAGERS))}")
    return WebDestination(url, headers, form, options.get("ca", ""))


def _parse_mail(parts: SplitResult) -> MailDestination:
    if parts.path.strip("/") or parts.fragment:
        raise Refused("a mail URL takes no path or fragment", hint=SYNTAX)
    options = _parse_options(parts.query, ("to", "from", "starttls", "ca"), "?")
    host, user, password = parts.hostname or "", unquote(parts.username or ""), unquote(parts.password or "")
    recipients, sender = tuple(dict.fromkeys(options.get("to", "").split(","))), options.get("from")
    if not all(MAIL_ADDRESS.fullmatch(address) and address.isprintable() for address in (*recipients, sender or "-")):
        raise Refused(
            "a mail URL needs plain addresses in `to` and `from`", hint="write ?to=a@example.org,b@example.org"
        )
    is_submission = parts.port == MAIL_PORTS["starttls"] or bool(user and not is_loopback(host))
    if (starttls := options.get("starttls", str(is_submission).lower())) not in ("true", "false"):
        raise Refused("`starttls` must be true or false")
    encryption: Encryption = "tls" if parts.scheme == "smtps" else "starttls" if starttls == "true" else "none"
    if bool(user) != bool(password):
        raise Refused("a mail login needs a user name and a password", hint="write smtp://USER:${secret:NAME}@HOST")
    server = MailServer(host, parts.port or MAIL_PORTS[encryption], encryption, user, password, options.get("ca", ""))
    return MailDestination(server, sender, recipients)


def _parse_options(text: str, allowed: Collection[str], mark: str) -> dict[str, str]:
    """Unlike a form, `+` is literal: it is common in mail addresses and tokens."""
    pairs = [item.partition("=") for item in text.split("&") if item]
    options = {name: unquote(value) for name, _, value in pairs}
    if len(options) < len(pairs) or not options.keys() <= set(allowed):
        raise Refused(
            f"the URL has an unknown or repeated option after `{mark}`", hint=f"allowed: {', '.join(allowed)}"
        )
    ca_file = options.get("ca", "/")
    if not (ca_file.startswith("/") or os.path.isabs(ca_file)) or "\0" in ca_file:
        raise Refused("`ca` must be an absolute path", hint="write ca=/etc/plant/ca.pem")
    return options
