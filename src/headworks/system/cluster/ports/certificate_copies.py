"""The copies of certificates that nginx uses, so that an unusable replacement of a secret never reaches it.

A copy is named after its content, so a renewal changes nginx's configuration. Everything here blocks.
"""

import hashlib
import ssl
import time
from collections.abc import Sequence
from pathlib import Path

from headworks.config.certificates import CERTIFICATE_BYTES_MAX, parse_certificate, read_certificate
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.supervision.proxy import certificate_secret

CURRENT = ".current"


def link_current(directory: Path, name: str, copy: str) -> str:
    """Point a permanent file name at a copy, and return that name."""
    link = directory / f"{Path(certificate_secret(name)).stem}{CURRENT}"
    if not link.is_symlink() or link.readlink().name != copy:
        files.link(link, copy)
        files.sync(directory)
    return link.name


def usable_certificate(home: Path, directory: Path, name: str, names: Sequence[str] = ()) -> tuple[str, str]:
    """Return the file name of the last valid copy for a host name, and the problem with its secret, if any.

    Without a secret of its own, it uses one of the service's other `names` whose certificate covers it.
    """
    source, *others = (home / Layout.SECRETS / certificate_secret(host_name) for host_name in (name, *names))
    prefix = source.stem
    for other in () if source.exists() else others:
        if (certificate := read_certificate(other)) is not None and not certificate.problem(name, 0.0):
            source = other
    copies, candidate = sorted(directory.glob(f"{prefix}_*.pem")), directory / "candidate"
    try:
        with source.open("rb") as file:
            content = file.read(CERTIFICATE_BYTES_MAX)
        copy = directory / f"{prefix}_{hashlib.blake2b(content, digest_size=8).hexdigest()}.pem"
        if copy not in copies:
            directory.mkdir(exist_ok=True)
            files.replace(candidate, content, durable=False)
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(candidate, password="")
            parsed = parse_certificate(content)
            if copies and parsed is not None and (problem := parsed.problem(name, time.time())):
                return copies[0].name, f"cannot use the certificate {source}: it {problem}"
            files.replace(copy, content, durable=True)
    except OSError as error:
        expected = "expected the chain and its unencrypted key in PEM format"
        reason = expected if isinstance(error, ssl.SSLError) else error.strerror
        return copies[0].name if copies else "", f"cannot use the certificate {source}: {reason}"
    if (directory / f"{prefix}{CURRENT}").is_symlink():
        link_current(directory, name, copy.name)  # before its former target disappears
    for outdated in {candidate, *copies} - {copy}:
        files.remove(outdated)
    return copy.name, ""
