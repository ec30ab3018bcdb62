"""Redaction: what must not leave the machine is taken out of a text. Pure.

Known secrets go wherever they stand, also in the forms that programs give them on the way (base64, percent signs,
JSON). What looks like a secret by its name goes as well: `password=…`, `"token": "…"`, `Authorization: …`,
`user:password@host`.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
from collections.abc import Iterable
from typing import Any
from urllib.parse import quote, quote_plus

from headworks.regexes import regex

MARK = "‹redacted›"
SECRET_CHARS_MIN = 4  # shorter ones would take half the text along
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


def is_secret_name(name: str) -> bool:
    """Whether a setting with this name holds a secret: `API_TOKEN`."""
    return _NAME.fullmatch(name) is not None


class Redactor:
    """Takes these secrets, and what looks like one, out of texts."""

    def __init__(self, secrets: Iterable[str]) -> None:
        self.secrets = tuple(secrets)
        forms = {form for secret in self.secrets for form in _forms(secret)}
        longest_first = sorted(forms, key=len, reverse=True)
        self._known = re.compile("|".join(map(re.escape, longest_first))) if forms else None
        self._known_bytes = re.compile(b"|".join(re.escape(form.encode()) for form in longest_first)) if forms else None

    def has_known(self, text: str) -> bool:
        """Whether one of the known secrets is in a text."""
        return self._known is not None and self._known.search(text) is not None

    def known(self, text: str) -> str:
        """The text without the known secrets; what only looks like one stays."""
        return text if self._known is None else self._known.sub(MARK, text)

    def known_bytes(self, data: bytes) -> bytes:
        """The same for bytes, whatever else they are."""
        return data if self._known_bytes is None else self._known_bytes.sub(MARK.encode(), data)

    def cleaned(self, value: Any, *, settings: bool = False) -> Any:
        """Data without the known secrets. In `settings` also without what looks like one."""
        if isinstance(value, str):
            return self(value) if settings else self.known(value)
        if isinstance(value, list | tuple):
            return [self.cleaned(one, settings=settings) for one in value]
        if isinstance(value, dict):
            return {
                name: MARK
                if settings and isinstance(one, str) and is_secret_name(name)
                else self.cleaned(one, settings=settings)
                for name, one in value.items()
            }
        return value

    def __call__(self, text: str) -> str:
        text = self.known(text)
        for pattern in _PATTERNS:
            text = pattern.sub(lambda found: found["keep"] + MARK, text)
        return text


def _forms(secret: str) -> set[str]:
    """A secret as it may appear: itself, each of its lines, and what encodings make of it."""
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
            data.hex(),
        }
        # In the middle of a longer text base64 has three forms; the ends depend on the neighbours and are left out.
        for shift in range(3):
            encoded = base64.b64encode(b"\0" * shift + data).decode().rstrip("=")
            inner = encoded[(0, 2, 3)[shift] : len(encoded) - (1 if (len(data) + shift) % 3 else 0)]
            forms |= {inner, inner.replace("+", "-").replace("/", "_")} if len(inner) >= 8 else set()
    return forms


def digest_of(secret: str) -> str:
    """What stands for a login link, session or token of the console, in files and requests."""
    return hashlib.sha256(secret.encode("utf-8", "replace")).hexdigest()
