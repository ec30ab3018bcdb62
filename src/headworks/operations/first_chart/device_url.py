"""The URL of `hw init --from`, and its form in the configuration. Messages never quote its password."""

import os
import re
from collections.abc import Collection
from typing import NamedTuple
from urllib.parse import quote, unquote

from headworks.config.importers.merging import free_name
from headworks.config.inline_secrets import has_literal_password, mask_value
from headworks.config.reading.variables import escape
from headworks.connector_api.declaration import Connector
from headworks.connector_api.plaintext import admit_stage_address
from headworks.connector_api.registry import SOURCES, connector_by_prefix, parse_address
from headworks.connector_api.servers import file_name
from headworks.errors import Refused
from headworks.foundation.plaintext import OPT_OUT
from headworks.model.stage.specs import Address

URL_CHARS_MAX = 2000
_PASSWORD = re.compile(r"(?P<before>[^/?]*//[^:/?#@]*:)(?P<password>[^/?#]+)(?P<after>@[^/?@]*(?:[/?].*)?)")
_USER_ONLY = re.compile(r"(?P<before>[^/?]*//[^:/?#@]+)(?P<after>@[^/?@]*(?:[/?].*)?)")
_ENCODING_HINT = "percent-encode special characters in the password, or omit it to be prompted"


class DeviceUrl(NamedTuple):
    """A valid address of a source that can be browsed or takes a list."""

    text: str
    address: Address
    connector: Connector


def lacks_password(url: str) -> bool:
    """Whether the URL has only a user name."""
    return bool(_USER_ONLY.fullmatch(url))


def with_password(url: str, password: str) -> str:
    """Add a password to a URL that `lacks_password`."""
    match = _USER_ONLY.fullmatch(url)
    return f"{match['before']}:{quote(password, safe='')}{match['after']}" if match and password else url


def parse_url(url: str) -> DeviceUrl:
    """Raises Refused."""
    connector = connector_by_prefix(SOURCES, url)
    if connector is None or not (connector.discover or connector.tags):
        forms = dict.fromkeys(source.scheme.form for source in SOURCES.values() if source.discover or source.tags)
        raise Refused("cannot use the URL: it is not that of a device", hint=f"write one of {', '.join(forms)}")
    if len(url) > URL_CHARS_MAX or not url.isprintable():
        raise Refused(f"cannot use the URL: it must be printable text of at most {URL_CHARS_MAX:,} characters")
    if has_literal_password(without_passwords(url, {}, ())):
        raise Refused("cannot use the URL: the end of its password is ambiguous", hint=_ENCODING_HINT)
    text = _with_absolute_files(connector.complete_address(url), connector)
    try:
        text = admit_stage_address(text)
        address = parse_address(text)
    except ValueError as error:
        raise Refused(f"cannot use the URL: {error}") from None
    except Refused as error:
        raise Refused(f"cannot use the URL: {error.message}", hint=error.hint) from None
    connector = connector.for_address(address)
    if problem := connector.problem(address):
        raise Refused(f"cannot use the URL: {problem.message}", hint=problem.hint)
    return DeviceUrl(text, address, connector)


def _with_absolute_files(url: str, connector: Connector) -> str:
    """A stage would look for a certificate in its own directory."""

    def absolute(match: re.Match[str]) -> str:
        option = connector.options.get(match[1])
        is_file = getattr(option, "check", option) is file_name
        return f"{match[1]}={quote(os.path.abspath(unquote(match[2])), safe='/:')}" if is_file else match[0]

    return re.sub(r"(?<=[?&])(\w+)=([^&]+)", absolute, url)


def without_passwords(url: str, secrets: dict[str, str], taken: Collection[str]) -> str:
    """The URL as a value of the configuration. Its passwords are added to `secrets`, under names that are not taken."""

    def reference(encoded: str) -> str:
        value = unquote(encoded, errors="surrogateescape")
        known = (name for name in secrets if secrets[name] == value)
        name = next(known, "") or free_name("device-password", {*taken, *secrets})
        secrets[name] = value
        return f"${{secret:{name}}}"

    def option(pair: str) -> str:
        name, _, value = pair.partition("=")
        is_secret = has_literal_password(f"?{pair}") and mask_value(name, value) != value
        return f"{name}={reference(value)}" if is_secret else escape(pair)

    location, mark, query = url.partition("?")
    if match := _PASSWORD.fullmatch(location):
        location = escape(match["before"]) + reference(match["password"]) + escape(match["after"])
    else:
        location = escape(location)
    return _with_opt_out(location + mark + "&".join(map(option, query.split("&"))))


def _with_opt_out(source: str) -> str:
    """Restore the opt-out that `parse_url` has required and removed."""
    try:
        admit_stage_address(source)
    except Refused:
        return f"{source}{'&' if '?' in source else '?'}{OPT_OUT}"
    return source
