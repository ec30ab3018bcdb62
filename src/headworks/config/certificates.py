"""Reads the validity and the host names of a PEM certificate."""

import re
from pathlib import Path
from typing import NamedTuple

lazy from cryptography import x509

from headworks.foundation.durations import span

CERTIFICATE_BYTES_MAX = 1024 * 1024
_SOURCE_PREFIX = "ACME directory: "  # PEM parsers skip text between the blocks
_SOURCE_LINE = re.compile(rf"^{_SOURCE_PREFIX}(.*)\n?", re.MULTILINE)


class Certificate(NamedTuple):
    """The first certificate of a chain. `names`: its DNS names, or its common name if it has none."""

    not_before: float
    not_after: float
    names: tuple[str, ...]
    serial: int = 0
    issuer: str = ""
    source: str = ""  # the `Acme.source` that it was ordered from; empty if unknown

    def problem(self, host: str, now: float) -> str:
        """Why a client of `host` would reject it, as the predicate of a sentence; empty if none would."""
        if now >= self.not_after:
            return f"expired {span(now - self.not_after)} ago"
        if host and self.names and not {host.lower(), f"*.{host.lower().partition('.')[2]}"} & set(self.names):
            return f"is issued for {', '.join(self.names[:3])}, not for {host}"
        return ""


def with_source(pem: str, source: str) -> str:
    """Record in a certificate's file which authority it was ordered from."""
    return f"{_SOURCE_LINE.sub('', pem).rstrip()}\n{_SOURCE_PREFIX}{source}\n"


def read_certificate(path: Path) -> Certificate | None:
    """Return None if the file is unreadable or contains no certificate."""
    try:
        if not path.is_file():
            return None
        with path.open("rb") as file:
            return parse_certificate(file.read(CERTIFICATE_BYTES_MAX))
    except OSError:
        return None


def parse_certificate(pem: bytes) -> Certificate | None:
    """Return None if the text contains no certificate."""
    try:
        leaf = x509.load_pem_x509_certificate(pem)
        alternatives = (item.value for item in leaf.extensions if isinstance(item.value, x509.SubjectAlternativeName))
        names = [str(name.value) for extension in alternatives for name in extension]
        common = [str(item.value) for item in leaf.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)]
        issuer = leaf.issuer.rfc4514_string()
    except ValueError, x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        return None
    validity = leaf.not_valid_before_utc.timestamp(), leaf.not_valid_after_utc.timestamp()
    hosts, line = tuple(name.lower() for name in names or common), _SOURCE_LINE.search(pem.decode(errors="replace"))
    return Certificate(*validity, hosts, leaf.serial_number, issuer, line[1].strip() if line else "")
