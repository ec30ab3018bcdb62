"""Reads the validity and the host names of a PEM certificate."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from headworks.foundation.durations import span

CERTIFICATE_BYTES_MAX = 1024 * 1024


class Certificate(NamedTuple):
    """The first certificate of a chain. `names`: its DNS names, or its common name if it has none."""

    not_before: float
    not_after: float
    names: tuple[str, ...]

    def problem(self, host: str, now: float) -> str:
        """Why a client of `host` would reject it, as the predicate of a sentence; empty if none would."""
        if now >= self.not_after:
            return f"expired {span(now - self.not_after)} ago"
        if host and self.names and not {host.lower(), f"*.{host.lower().partition('.')[2]}"} & set(self.names):
            return f"is issued for {', '.join(self.names[:3])}, not for {host}"
        return ""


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
    from cryptography import x509

    try:
        leaf = x509.load_pem_x509_certificate(pem)
        alternatives = (item.value for item in leaf.extensions if isinstance(item.value, x509.SubjectAlternativeName))
        names = [str(name.value) for extension in alternatives for name in extension]
        common = [str(item.value) for item in leaf.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)]
    except (ValueError, x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return None
    validity = leaf.not_valid_before_utc.timestamp(), leaf.not_valid_after_utc.timestamp()
    return Certificate(*validity, tuple(name.lower() for name in names or common))
