"""Splits SQL into statements, and runs those that only concern the session, such as SET and BEGIN. Pure.

Transactions are accepted because drivers open them, but each statement reads the history as it is then.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from headworks.errors import Refused
from headworks.historian.endpoint.protocol import unsupported
from headworks.model.signals.device_values import parse_zone

PUBLIC = "public"  # the schema of the tables that `hw query` names without one
WORDS_MAX = 32  # that are kept of a statement
PARAMETERS_MAX = 65_535
SETTING_CHARS_MAX = 256
FIXED_SETTINGS = {
    "server_version": "15.0",
    "server_version_num": "150000",
    "server_encoding": "UTF8",
    "client_encoding": "UTF8",
    "datestyle": "ISO, MDY",
    "intervalstyle": "postgres",
    "integer_datetimes": "on",
    "standard_conforming_strings": "on",
    "default_transaction_read_only": "on",
    "transaction_read_only": "on",
    "transaction_isolation": "read committed",
    "default_transaction_isolation": "read committed",
    "is_superuser": "off",
    "max_identifier_length": "63",
    "max_index_keys": "32",
    "lc_collate": "C",
}
# The values that these may be set to. Others would change how clients read results or write strings.
_ACCEPTED = {
    "client_encoding": r"utf-?8|unicode|sql_ascii|auto",
    "datestyle": r"iso\b.*",
    "intervalstyle": "postgres",
    "standard_conforming_strings": "on|true",
    "ssl_renegotiation_limit": "0",  # Npgsql 4 sends it over TLS
    "authorization": "",  # connection pools reset it
}
_WITHOUT_EFFECT = re.compile(
    r"extra_float_digits|client_min_messages|bytea_output|jit|geqo|lc_\w+|\w*transaction\w*|lock_timeout"
)
_REPORTED = (
    *("server_version", "server_encoding", "client_encoding", "DateStyle", "IntervalStyle", "TimeZone"),
    *("integer_datetimes", "standard_conforming_strings", "is_superuser", "application_name"),
)
_NOT_SETTINGS = ("user", "database", "options", "client_encoding")  # at startup, clients adopt the reported encoding
_PHRASES = {"time zone": "timezone", "transaction isolation level": "transaction_isolation", "names": "client_encoding"}
_TRANSACTION_TAGS = {"begin": "BEGIN", "start": "BEGIN", "commit": "COMMIT", "end": "COMMIT", "abort": "ROLLBACK"}
_COMMANDS = {
    *(*_TRANSACTION_TAGS, "rollback", "savepoint", "release"),
    *("set", "reset", "discard", "deallocate", "close", "unlisten"),
}
_TIMEOUT_UNITS_S = {"": 0.001, "ms": 0.001, "s": 1, "min": 60, "h": 3600}
_TOKEN = re.compile(
    r"""(?P<comment>--[^\n\r]*|/\*.*?(?:\*/|\Z))
    | [eE]'(?:[^'\\]|\\.|'')*+'? | '(?:[^']|'')*+'? | "(?:[^"]|"")*+"?
    | (?P<tag>\$(?:[^\W\d]\w*+)?\$).*?(?:(?P=tag)|\Z) | \$\d+ | \w[\w$]*+ | \S""",
    re.DOTALL | re.VERBOSE,
)
_BINARY_COPY = re.compile(r"to stdout (with )?(binary|\( format '?binary'? \))")


class Statement(NamedTuple):
    """`words` are its first tokens, in lower case unless quoted. For a COPY, `sql` is the query within."""

    sql: str = ""
    words: tuple[str, ...] = ()
    parameters: int = 0

    @property
    def verb(self) -> str:
        """The first word; empty for an empty statement."""
        return self.words[0] if self.words else ""

    @property
    def is_command(self) -> bool:
        """Whether it returns no rows."""
        return not self.words or self.verb in _COMMANDS


def statements(sql: str) -> Iterator[Statement]:
    """The statements between semicolons."""
    tokens: list[re.Match[str]] = []
    for token in _TOKEN.finditer(sql):
        if token[0] == ";" and tokens:
            yield _statement(sql, tokens)
            tokens = []
        elif token[0] != ";" and not token["comment"]:
            tokens.append(token)
    if tokens:
        yield _statement(sql, tokens)


def _statement(sql: str, tokens: list[re.Match[str]]) -> Statement:
    words = [token[0] if token[0][0] in "'\"" else token[0].lower() for token in tokens]
    start, end = tokens[0].start(), tokens[-1].end()
    if words[0] == "copy":
        last = max((index for index, word in enumerate(words) if word == "to"), default=0)
        if words[1:2] != ["("] or words[last - 1] != ")" or not _BINARY_COPY.fullmatch(" ".join(words[last:])):
            raise unsupported("cannot run COPY, except `copy (select …) to stdout (format binary)`", "use `psql --csv`")
        start, end = tokens[1].end(), tokens[last - 1].start()
    parameters = max((int(word[1:8]) for word in words if word[0] == "$" and word[1:].isdecimal()), default=0)
    if parameters > PARAMETERS_MAX:
        raise Refused(f"cannot use more than {PARAMETERS_MAX:,} parameters")
    return Statement(sql[start:end], tuple(words[:WORDS_MAX]), parameters)


def unquoted(word: str) -> str:
    """The content of a string or a quoted name."""
    return word[1:-1].replace(word[0] * 2, word[0]) if word[:1] in ("'", '"') else word


class Session:
    """The settings and the transaction status of a connection."""

    def __init__(self, user: str, zone: str, startup: Mapping[str, str]) -> None:
        self.settings = FIXED_SETTINGS | {"timezone": zone, "search_path": PUBLIC, "statement_timeout": "0"}
        self.settings |= {"application_name": "", "session_authorization": user}
        self.settings["database"] = startup.get("database", "")[:SETTING_CHARS_MAX] or "headworks"
        self.in_transaction = False
        self._before_local = dict[str, str]()  # the values that SET LOCAL has replaced
        self._reported = dict[str, str]()
        options = re.findall(r"(?:-c ?|--)([\w.]+)=((?:\\.|\S)*)", startup.get("options", ""))
        for name, value in (*startup.items(), *options):
            if name not in _NOT_SETTINGS and not name.startswith("_pq_."):
                self._set(name.lower(), value.replace("\\", ""))
        self._initial = dict(self.settings)

    @property
    def timeout_s(self) -> float:
        """The client's `statement_timeout`, or 0."""
        return _timeout_s(self.settings["statement_timeout"])

    @property
    def query_settings(self) -> dict[str, str]:
        """The settings, and the `schema` of unqualified tables: the first one in the search path."""
        schemas = (unquoted(schema.strip()) for schema in self.settings["search_path"].split(","))
        schema = next((schema for schema in schemas if schema not in ("", "$user", "pg_catalog")), PUBLIC)
        return self.settings | {"schema": schema}

    def unreported(self) -> dict[str, str]:
        """The settings that clients track, if they have changed since the last call."""
        current = {name: self.settings[name.lower()] for name in _REPORTED}
        changed = {name: value for name, value in current.items() if self._reported.get(name) != value}
        self._reported = current
        return changed

    def shown(self, statement: Statement) -> str:
        """The name of the setting, if the statement is a SHOW of one."""
        name = " ".join(map(unquoted, statement.words[1:])).lower()
        name = _PHRASES.get(name, name)
        return name if statement.verb == "show" and name in self.settings else ""

    def run(self, statement: Statement) -> str:
        """Run a command, and return its tag."""
        verb, *words = statement.words
        tag = _TRANSACTION_TAGS.get(verb, verb.upper())
        if tag == "BEGIN":
            self.in_transaction = True
        elif tag in ("COMMIT", "ROLLBACK") and "to" not in words:
            self.in_transaction = False
            self.settings |= self._before_local
            self._before_local.clear()
        elif verb in ("reset", "discard") and words == ["all"]:
            self.settings = dict(self._initial)
        elif verb in ("set", "reset"):
            self._assign(words if verb == "set" else [*words, "default"])
        return tag

    def _assign(self, words: list[str]) -> None:
        is_local = words[:1] == ["local"]
        if words[:1] in (["local"], ["session"]):
            words = words[1:]
        if words[:2] == ["time", "zone"]:
            words = ["timezone", *words[2:]]
        if len(words) < 2 or len(words) >= WORDS_MAX - 2:
            raise Refused("cannot parse the SET statement", sqlstate="42601")
        name = unquoted(_PHRASES.get(words[0], words[0])).lower()
        values = words[2:] if words[1] in ("to", "=") else words[1:]
        if name == "characteristics" or (is_local and not self.in_transaction):
            return
        if is_local and name in self.settings:
            self._before_local.setdefault(name, self.settings[name])
        is_default = values in (["default"], ["local"])
        self._set(name, self._initial.get(name, "") if is_default else "".join(map(unquoted, values)))

    def _set(self, name: str, value: str) -> None:
        if name in _ACCEPTED and re.fullmatch(_ACCEPTED[name], value.strip("'"), re.IGNORECASE):
            return
        if len(value) > SETTING_CHARS_MAX:
            raise Refused(f"cannot set {name[:80]}: the value is too long", sqlstate="22023")
        if name == "timezone":
            self.settings[name] = _zone_name(value)
        elif name == "statement_timeout":
            _timeout_s(value)
            self.settings[name] = value
        elif name in ("application_name", "search_path"):
            self.settings[name] = value
        elif not _WITHOUT_EFFECT.fullmatch(name):
            raise unsupported(f"cannot set {name[:80]} to {value!r}: the endpoint does not support it")


def _timeout_s(text: str) -> float:
    if (match := re.fullmatch(r"(\d{1,10}) ?(|ms|s|min|h)", text)) is None:
        raise Refused(f"cannot parse the timeout {text!r}", hint="use a value such as '10s'", sqlstate="22023")
    return int(match[1]) * _TIMEOUT_UNITS_S[match[2]]


def _zone_name(text: str) -> str:
    """Java sends a fixed offset in POSIX notation, whose sign is that of the zones in `Etc`."""
    name = "UTC" if text.upper() in ("UTC", "GMT", "Z") else text
    if offset := re.fullmatch(r"(?:GMT|UTC)([+-])0?(\d+)(?::00)?", text):
        name = f"Etc/GMT{offset[1]}{offset[2]}"
    with suppress(ValueError, OSError):
        if name[:1].isalpha() and parse_zone(name):
            return name
    raise Refused(f"cannot find the time zone {text!r}", hint="use a name such as 'Europe/Berlin'", sqlstate="22023")
