r"""Parses the `.env` files in `env_file:`.

    NAME=value          the rest of the line, trimmed; a leading `export` is allowed
    NAME='value'        literal text, which may span lines
    NAME="value"        the same, with the escapes \n, \r, \t, \", \\ and \$; a trailing \ continues the line
    # comment           on its own line, or after a value and a space; `#` inside a word is part of the value
    ${NAME}             an earlier variable, or PATH, HOME, USER, LANG or TZ; `${NAME:-text}` has a default

A file on which docker compose, python-dotenv and foreman agree has the same meaning here. Ambiguous input is rejected:
a line without `=`, an unterminated quote, an undefined variable, `$(…)`, and curly quotes or invisible characters
pasted around a name or value. `$NAME` without braces is literal, because passwords contain `$`. Messages never quote a
line, which may hold a secret.

Called by `config/env_files.py`.
"""

import re
from collections.abc import Mapping

from headworks.errors import Refused
from headworks.foundation.regexes import regex

RESERVED_PREFIX = "HEADWORKS_"  # variables that only the platform sets
INSERTED_MAX = 1024 * 1024  # total characters that the `${…}` of one file may expand to

_SKIPPED = regex(r"[ \t]*(?:#[^\n]*)?(?:\n|\Z)")
_NAME = regex(r"[ \t]*(?:export[ \t]+)?([^=\s'\"#]+)[ \t]*=")
_QUOTED = regex(r"""[ \t]*(?:'([^']*)'|"((?:[^"\\]|\\.)*)")""", re.DOTALL)
_QUOTE = regex(r"[ \t]*['\"]")
_LINE = regex(r"[^\n]*")
_COMMENT = regex(r"[ \t]#.*", re.DOTALL)
_SPECIAL = regex(r"\\(.)|\$\{([^}\n]*)(\}?)", re.DOTALL)  # in double quotes
_REFERENCE = regex(r"(?!)()|\$\{([^}\n]*)(\}?)")  # unquoted, where a backslash is literal
_INSIDE = regex(r"([A-Za-z_][A-Za-z0-9_]*)(?::-(.*))?", re.ASCII | re.DOTALL)
_COMMAND = regex(r"(?<!\\)\$\(.+\)", re.DOTALL)
_INVISIBLE = r"[\u00a0\u2000-\u200f\u202f\u205f\u2060\u3000\ufeff]"  # from web pages and word processors
_ODD_LINE = regex(rf"[^=\n]*(?:{_INVISIBLE}|\x1b)")  # also ANSI colour codes
_ODD_VALUE = regex(rf"^{_INVISIBLE}|{_INVISIBLE}(?:#|$)")
_CURLY = regex("[“„”‘‚’].*[“”‘’]")
_RETYPE = "retype it, as it may have been pasted from a web page"
_ESCAPES = {"\n": "", "n": "\n", "r": "\r", "t": "\t", '"': '"', "\\": "\\", "$": "$"}


class EnvFileError(Refused):
    """An error in an env file. The message starts with the file name and, if known, the line number."""


def parse_env(text: str, file: str, known: Mapping[str, str]) -> dict[str, str]:
    """Parse a file, which may refer to `known` variables. The last assignment wins. Raises EnvFileError."""
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    return _Reader(text.replace("\n\ufeff", "\n"), file, known).read()  # concatenated files keep their BOMs


class _Reader:
    """A single-pass parser."""

    def __init__(self, text: str, file: str, known: Mapping[str, str]) -> None:
        self.text, self.file, self.seen = text, file, dict(known)
        self.at, self.line = 0, 1  # where the current line begins
        self.inserted = 0  # characters of all `${…}` so far

    def read(self) -> dict[str, str]:
        names: dict[str, None] = {}
        while self.at < len(self.text):
            if skipped := _SKIPPED.match(self.text, self.at):
                end = skipped.end()
            elif _ODD_LINE.match(self.text, self.at):
                raise self._error("the line contains a non-ASCII space or an invisible character", _RETYPE)
            elif name := _NAME.match(self.text, self.at):
                self.seen[name[1]], end = self._value(name.end())
                names[name[1]] = None
            else:
                is_continued = self.text[: self.at].endswith("\\\n")
                hint = "quote a value that spans several lines" if is_continued else "start comments with `#`"
                raise self._error("expected `NAME=value`", hint)
            self.line += self.text.count("\n", self.at, end)
            self.at = end
        return {name: self.seen[name] for name in names if not name.startswith(RESERVED_PREFIX)}

    def _value(self, offset: int) -> tuple[str, int]:
        """Parse the value at an offset. Return it and the offset of the next line."""
        if quoted := _QUOTED.match(self.text, offset):
            end = _SKIPPED.match(self.text, quoted.end())
            if end is None:
                raise self._error("unexpected text after the closing quote", "quote the whole value")
            return quoted[1] if quoted[1] is not None else self._expand(_SPECIAL, quoted[2]), end.end()
        if _QUOTE.match(self.text, offset):
            raise self._error("unterminated quote")
        line = _LINE.match(self.text, offset)
        assert line is not None
        value, literal_hint = _COMMENT.sub("", line[0]).strip(" \t"), "use single quotes for a literal value"
        if _CURLY.fullmatch(value):
            raise self._error("curly quotes would become part of the value", f'type `"` instead; {literal_hint}')
        if _ODD_VALUE.search(value):
            message = "a non-ASCII space or an invisible character would become part of the value"
            raise self._error(message, f"{_RETYPE}; {literal_hint}")
        return self._expand(_REFERENCE, value), line.end() + 1

    def _expand(self, special: re.Pattern[str], text: str) -> str:
        if _COMMAND.search(text):
            hint = (
                "write the command's output instead, or run it from your program; use single quotes for a literal value"
            )
            raise self._error("command substitution with `$(…)` is not supported", hint)
        return special.sub(self._substitute, text) if "$" in text or "\\" in text else text

    def _substitute(self, match: re.Match[str]) -> str:
        if match[1]:
            return _ESCAPES.get(match[1], match[0])
        inside = _INSIDE.fullmatch(match[2])
        if inside is None or not match[3]:
            hint = "allowed: `${NAME}` and `${NAME:-text}`; use single quotes for a literal value"
            raise self._error("invalid variable reference after `${`", hint)
        value = self.seen.get(inside[1]) or inside[2]
        if value is None and inside[1] not in self.seen:
            hint = "define it on an earlier line, or add a default: `${NAME:-text}`"
            raise self._error(f"undefined variable `{inside[1]}`", hint)
        self.inserted += len(value or "")
        if self.inserted > INSERTED_MAX:
            raise self._error(f"the variables expand to more than {INSERTED_MAX // 1024} KiB")
        return value or ""

    def _error(self, message: str, hint: str = "") -> EnvFileError:
        return EnvFileError(f"{self.file}:{self.line}: {message}", hint=hint)
