"""Sources that read lines of text: `file:`, `serial:` and `tcp://`. Implemented in `runtime/`."""

import codecs
import glob
import os
import re
from collections.abc import Collection
from functools import partial
from urllib.parse import unquote, urlsplit

from headworks.connector_api.declaration import (
    COMMIT_INTERVAL_S,
    UNRESOLVED,
    Connector,
    Option,
    Problem,
    Scheme,
    check_integer,
    choice,
    file_path,
    split_path,
)
from headworks.connector_api.polling.connector import duration_up_to
from headworks.connector_api.serial_ports import SERIAL_OPTIONS
from headworks.connector_api.servers import server_problem
from headworks.connectors.lines.patterns import LinePattern
from headworks.model.stage.specs import Address

COLUMNS_MAX = 1000
CSV_OPTIONS = ("columns", "delimiter", "header_line", "data_line")
KEY_PLACEHOLDER = "{key}"  # in the path of a file
_ASCII = "\r\n ,09AZaz"


def is_csv(address: Address) -> bool:
    """Whether the options or the name of the file call for CSV."""
    options = address.options
    if "csv" in options or "pattern" in options:
        return options.get("csv") == "true"
    has_extension = address.kind == "file" and re.search(r"(?i)\.[ct]sv\*?$", address.place)
    return bool(has_extension or options.keys() & CSV_OPTIONS)


def column_names(text: str) -> list[str]:
    """The names in the option `columns`. An empty one drops its column."""
    return [name.strip() for name in text.split(",")]


def _parse_file(text: str, declared: Collection[str]) -> Address:
    path, options = split_path(text, declared, "`file:`")
    if not path or path.endswith(("/", "\\")):
        raise ValueError("the address has no file name; use the form file:logs/*.csv")
    return Address("file", file_path(re.sub("^///", "/", path)), "", options)


def _parse_serial(text: str, declared: Collection[str]) -> Address:
    path, options = split_path(text, declared, "`serial:`")
    if not path.startswith(("/", "COM", UNRESOLVED)):
        raise ValueError("the address has no serial port; use the form serial:/dev/ttyUSB0 or serial:COM3")
    return Address("serial", unquote(re.sub("^///", "/", path)), "", options)


def _parse_tcp(text: str, declared: Collection[str]) -> Address:
    server, options = split_path(text, declared, "`tcp:`")
    if not re.fullmatch("//[^/@#]+/?", server):
        raise ValueError("the address needs a host and a port; use the form tcp://scale:4001")
    return Address("tcp", f"tcp:{server.removesuffix('/')}", "", options)


def _with_absolute_path(url: str) -> str:
    """The stage runs in the platform's directory, which need not be the current one."""
    path, mark, query = url.removeprefix("file:").partition("?")
    directory = glob.escape(os.getcwd()).replace("%", "%25").replace("?", "%3F")
    return f"file:{os.path.join(directory, os.path.expanduser(path))}{mark}{query}" if path else url


def _check_pattern(value: str) -> Problem | None:
    try:
        LinePattern(value)
    except ValueError as error:
        message, _, hint = str(error).partition("; ")
        return Problem(message, hint)
    return None


def _check_encoding(value: str) -> Problem | None:
    try:
        if _ASCII.encode(value).endswith(_ASCII.encode()) or codecs.lookup(value).name.startswith("utf-16"):
            return None
    except LookupError, ValueError:
        pass
    return Problem(f"unsupported encoding `{value}`", "use one such as utf-8, windows-1250 or utf-16-le")


def _check_columns(value: str) -> Problem | None:
    names = list(filter(None, column_names(value)))
    if 0 < len(names) == len(set(names)) and value.count(",") < COLUMNS_MAX:
        return None
    return Problem(f"`columns` must list 1 to {COLUMNS_MAX:,} different names", "write `columns=time,celsius`")


def _check_delimiter(value: str) -> Problem | None:
    is_valid = value == "\\t" or (len(value) == 1 and value not in '"\r\n\0')
    return None if is_valid else Problem("`delimiter` must be one character", "write `\\t` for a tab, `%20` for spaces")


def _check_key(value: str) -> Problem | None:
    is_valid = 0 < len(value) <= 200 and value.isprintable()
    return None if is_valid else Problem("`key` must be 1 to 200 printable characters")


def _validate_rows(address: Address) -> Problem | None:
    options = address.options
    if not address.place.isprintable():
        return Problem("the address has unprintable characters")
    if "pattern" in options and is_csv(address):
        return Problem("only one of `pattern` and `csv` can be set")
    if not is_csv(address) and (misplaced := options.keys() & CSV_OPTIONS):
        return Problem(f"`{min(misplaced)}` applies only to CSV", "remove it")
    if "decimal" in options and not (is_csv(address) or "pattern" in options):
        return Problem("`decimal` applies only to CSV and to `pattern`", r"add one, such as `pattern=(?P<value>\S+)`")
    return None


def _validate_file(address: Address) -> Problem | None:
    if "**" in address.place:
        return Problem("`**` is not supported", "write `*` for each level of directories")
    if address.place.count(KEY_PLACEHOLDER) + ("key" in address.options) > 1:
        return Problem(
            "the key is stated twice; `{key}` can occur once, and not with `key`", "write `*` for other parts"
        )
    if "every" in address.options and (is_csv(address) or "settle" in address.options):
        return Problem("`every` reads a file as one value, not as rows", "remove `every` to follow the file")
    return _validate_rows(address)


def _validate_instrument(address: Address) -> Problem | None:
    if "delimiter" in address.options and "columns" not in address.options:
        return Problem("`delimiter` requires `columns`", "add `&columns=celsius,bar`")
    if "16" in address.options.get("encoding", ""):
        return Problem("UTF-16 is supported only in files")
    return _validate_rows(address)


def _validate_tcp(address: Address) -> Problem | None:
    is_unresolved = urlsplit(address.place.replace("[", "").replace("]", "")).netloc.rpartition(":")[2] == UNRESOLVED
    server = address._replace(options={})  # `key` is that of the records, not of TLS
    if not is_unresolved and (server_problem(server) or urlsplit(address.place).port is None):
        return Problem("the address has no valid host and port", "write tcp://HOST:PORT")
    return _validate_instrument(address)


_ROW_OPTIONS = {
    "key": Option(_check_key, "The key of the records", "[from the name](#keys-and-times)"),
    "pattern": Option(_check_pattern, "A regular expression whose named groups are the fields"),
    "columns": Option(_check_columns, "The names of the CSV columns, separated by commas", "the header"),
    "delimiter": Option(_check_delimiter, "Of CSV; `\\t` is a tab, and `%20` a run of spaces", "detected"),
    "decimal": Option(choice("decimal", ".", ","), "The decimal separator", "detected"),
    "encoding": Option(_check_encoding, "Such as `windows-1252` or `utf-16`", "[UTF-8](#encodings)"),
}
_FILE_OPTIONS = {
    **_ROW_OPTIONS,
    "csv": Option(choice("csv", "true", "false"), "Whether files are CSV", "for `.csv`, `.tsv` and CSV options"),
    "header_line": Option(partial(check_integer, "header_line", 1, 1000), "The line of a file's header", "detected"),
    "data_line": Option(partial(check_integer, "data_line", 1, 1000), "The line of its first row", "the next"),
    "settle": Option(
        partial(duration_up_to, "7d"), "Accept a last line without a line break once the file is unchanged for so long"
    ),
    "every": Option(partial(duration_up_to, "7d"), "[Read whole files](#poll-sensor-files) at this interval"),
}
_INSTRUMENT_OPTIONS = {
    **_ROW_OPTIONS,
    "first_line": Option(
        choice("first_line", "check", "keep"),
        "For an instrument, `keep` trusts the first line of a connection",
        "`check`",
    ),
}
_POLLED_FILE = Connector(
    Scheme("file", "files", _parse_file, form="file:PATTERN"),
    "headworks.connectors.lines.runtime.poller:FilePoller",
    _FILE_OPTIONS,
    _validate_file,
    guarantee="samples; a failed read is a bad reading",
    replayable=False,
    commit_interval_s=COMMIT_INTERVAL_S,
    preview="headworks.connectors.lines.runtime.samples:preview",
    discover="headworks.connectors.lines.runtime.samples:discover",
    complete_address=_with_absolute_path,
)
FILE = _POLLED_FILE._replace(
    constructor="headworks.connectors.lines.runtime.follower:FileFollower",
    guarantee="exactly once, while the files are kept; samples with `every`",
    has_old_records=True,
    variant=("every", _POLLED_FILE),
)
TCP = _POLLED_FILE._replace(
    scheme=Scheme("tcp", "lines over TCP", _parse_tcp, form="tcp://HOST:PORT"),
    constructor="headworks.connectors.lines.runtime.instrument:InstrumentSource",
    options=_INSTRUMENT_OPTIONS,
    validate=_validate_tcp,
    guarantee="at most once; lines that are sent during an outage are lost",
    complete_address=str,
)
SERIAL = TCP._replace(
    scheme=Scheme("serial", "a serial port", _parse_serial, extra="serial", form="serial:PORT"),
    options=_INSTRUMENT_OPTIONS | SERIAL_OPTIONS,
    validate=_validate_instrument,
)
SOURCES = (FILE, SERIAL, TCP)
