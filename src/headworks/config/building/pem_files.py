"""Checks certificate and key files in advance, because OpenSSL's errors come late and are cryptic."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

_PEM = re.compile(rb"-----BEGIN [A-Z ]+-----")


def pem_problems(path: str) -> Iterator[tuple[str, str]]:
    """Yield a message and a hint for each problem with a PEM file. An empty path has none."""
    if not path:
        return
    try:
        data = Path(path).read_bytes()
    except OSError as error:
        yield f"cannot read the file: {(error.strerror or 'unknown error').lower()}", f"check the path {path}"
        return
    if not _PEM.search(data):
        is_java = data.startswith(b"\xfe\xed\xfe\xed") or path.endswith((".jks", ".p12", ".pfx"))
        command = f"keytool -exportcert -rfc -keystore {os.path.basename(path)} -alias NAME > ca.pem"
        yield (
            "the file is not in PEM format",
            f"convert a Java keystore with: {command}" if is_java else "use a file with a -----BEGIN line",
        )
