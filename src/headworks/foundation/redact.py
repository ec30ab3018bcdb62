"""Redaction: removes secrets from text and JSON data. Pure.

Known secrets (`config/known_secrets.py`) are replaced wherever they occur, also when encoded as base64, hex, JSON or
in a URL. Patterns additionally catch unknown ones: `password=…`, `Authorization: …`, `user:password@host`.
"""

import base64
import hashlib
import json
import re
from collections.abc import Iterable
from itertools import chain
from typing import Any, AnyStr
from urllib.parse import quote, quote_plus, unquote

from headworks.foundation.regexes import regex

MARK = "‹redacted›"
SECRET_CHARS_MIN = 4  # shorter secrets would match too much ordinary text
_NAMES = (
    r"[\w.-]*(?:passw(?:or)?d|secret|token|api[_-]?key|access[_-]?key|private[_-]?key|credential|passphrase)[\w.-]*"
)
_PATTERNS = (
    regex(
        rf"""(?P<keep>(?:^|[^\w.-]){_NAMES}["']?\s*[=:]\s*["']?)(?P<drop>[^\s"',;}}&]+)""", re.IGNORECASE | re.MULTILINE
    ),
    regex(r"(?P<keep>authorization\s*[=:]\s*[\"']?(?:\w+\s+)?)(?P<drop>[^\s\"',;]+)", re.IGNORECASE),
    regex(r"(?P<keep>\b[a-z][a-z0-9+.-]*://[^\s/:@]*:)(?P<drop>[^\s/@]+)(?=@)", re.IGNORECASE),
    regex(r"(?P<keep>-----BEGIN [A-Z ]*PRIVATE KEY-----)(?P<drop>.*?)(?=-----END|\Z)", re.DOTALL),
)


_NAME = regex(_NAMES, re.IGNORECASE)
_NUMBER = regex(r"-?(?:0|[1-9][0-9]{0,37})(?:\.[0-9]{0,37}[1-9])?")  # as a number is printed
_ALARM_ID = regex(r"(rule:[^:]+:)([^@]+)(.*)")
_VARIABLES = frozenset({"env", "vars", "headers", "options"})  # fields of a unit spec that map names to user values
# Clients navigate by these API fields, so they stay intact when a password happens to be `shop` or `postgres`.
_IDENTIFIERS = frozenset({
    "about", "app", "found", "id", "instance", "kind", "name", "names", "node", "output_of", "request", "run", "schema",
    "state", "stream", "targets", "topic", "type", "unit", "verb", "version", "wanted",
})  # fmt: skip


def is_secret_name(name: str) -> bool:
    """Whether a setting with this name holds a secret: `API_TOKEN`."""
    return _NAME.fullmatch(name) is not None


def mask_variables(spec: Any) -> Any:
    """Mask the values of all variables, HTTP headers and plugin options in the JSON form of a spec; keep the names."""
    if isinstance(spec, list):
        return [mask_variables(item) for item in spec]
    if not isinstance(spec, dict):
        return spec
    return {
        field: dict.fromkeys(value, MARK) if field in _VARIABLES and isinstance(value, dict) else mask_variables(value)
        for field, value in spec.items()
    }


class Redactor:
    """Removes the given secrets. Calling it also applies the patterns."""

    def __init__(self, secrets: Iterable[str]) -> None:
        self.secrets = tuple(sorted({secret.encode(errors="replace").decode() for secret in secrets}))
        self.forms = list({form for secret in self.secrets for form in _forms(secret)})  # with their encodings
        self._byte_forms = [form.encode() for form in self.forms]
        # Only a number that equals a secret is hidden. Most long readings would contain a short one among their digits.
        self.numbers = frozenset(float(form) for form in self.secrets if form in self.forms and _NUMBER.fullmatch(form))

    def has_known(self, text: str) -> bool:
        """Whether the text contains a known secret."""
        return any(form in text for form in self.forms)

    def known(self, text: str) -> str:
        """Redact known secrets, without applying the patterns."""
        return _replace(text, self.forms, MARK)

    def known_bytes(self, data: bytes) -> bytes:
        """Redact known secrets in arbitrary bytes."""
        return _replace(data, self._byte_forms, MARK.encode())

    def identifier(self, name: str) -> str:
        """Redact the record key in the ID of an alarm, `rule:NAME:KEY@NODE`. Other identifiers are names."""
        if (match := _ALARM_ID.fullmatch(name)) is None or not self.has_known(key := unquote(match[2])):
            return name
        return match[1] + quote(self.known(key)) + match[3]

    def excerpt(self, line: bytes, chars_max: int) -> str:
        """Redact a line of output and then truncate it; the opposite order would expose the start of a secret."""
        return self(self.known_bytes(line)[: 4 * chars_max].decode("utf-8", "replace"))[:chars_max]

    def cleaned(self, value: Any, *, settings: bool = False, field: str = "", keeps_ids: bool = False) -> Any:
        """Redact known secrets in an API response or event. `settings` also applies the patterns."""
        if isinstance(value, str):
            if field in _IDENTIFIERS:
                return value if keeps_ids else self.identifier(value)
            return self(value) if settings else self.known(value)
        if isinstance(value, list | tuple):
            return [self.cleaned(item, settings=settings, field=field, keeps_ids=keeps_ids) for item in value]
        if isinstance(value, dict):
            has_user_keys = field in _VARIABLES or field == "labels"
            return {
                name: MARK
                if settings and isinstance(item, str) and is_secret_name(name)
                else self.cleaned(item, settings=settings, field="" if has_user_keys else name, keeps_ids=keeps_ids)
                for name, item in value.items()
            }
        return value

    def cleaned_response(self, response: Any) -> Any:
        """Like `cleaned`, but a reading that equals a secret also becomes the mark. Its type changes, so this suits
        only responses that are displayed.
        """
        return self.cleaned(self._without_numbers(response) if self.numbers else response)

    def _without_numbers(self, value: Any, field: str = "") -> Any:
        if isinstance(value, dict):
            return {name: self._without_numbers(item, name) for name, item in value.items()}
        if isinstance(value, list):
            return [self._without_numbers(item, field) for item in value]
        is_reading = field in ("value", "values") and isinstance(value, int | float)
        return MARK if is_reading and value in self.numbers else value

    def __call__(self, text: str) -> str:
        text = self.known(text)
        for pattern in _PATTERNS:
            text = pattern.sub(lambda match: match["keep"] + MARK, text)
        return text


def _replace[AnyStr: (bytes, str)](text: AnyStr, forms: list[AnyStr], mark: AnyStr) -> AnyStr:
    """Replace every occurrence of the forms. Overlapping occurrences become one mark, so no fragment remains."""
    spans = []
    for form in chain([mark], forms):  # including the mark makes redaction idempotent
        start = text.find(form)
        while start >= 0:
            spans.append((start, start + len(form)))
            start = text.find(form, start + len(form))
    kept: list[AnyStr] = []
    position = 0
    for start, end in sorted(spans):
        if start >= position:
            kept.append(text[position:start])
        position = max(position, end)
    kept.append(text[position:])
    return mark.join(kept)


def _forms(secret: str) -> set[str]:
    """The forms in which a secret may appear: whole, line by line, and in common encodings."""
    lines = [line.strip() for line in [secret, *secret.splitlines()]]
    forms: set[str] = set()
    for line in (line for line in lines if len(line) >= SECRET_CHARS_MIN):
        data = line.encode()
        forms |= {
            line,
            quote(line, safe=""),
            quote_plus(line),
            json.dumps(line)[1:-1],
            json.dumps(line, ensure_ascii=False)[1:-1],
            repr(line)[1:-1],
            data.hex(),
        }
        # Base64 has three alignments within a longer text. The ends depend on adjacent bytes and are omitted.
        for shift in range(3):
            encoded = base64.b64encode(b"\0" * shift + data).decode().rstrip("=")
            inner = encoded[(0, 2, 3)[shift] : len(encoded) - (1 if (len(data) + shift) % 3 else 0)]
            forms |= {inner, inner.replace("+", "-").replace("/", "_")} if len(inner) >= 8 else set()
    return forms


def digest_of(secret: str) -> str:
    """The digest that represents a console login link, session or token in files and requests."""
    return hashlib.sha256(secret.encode("utf-8", "replace")).hexdigest()
