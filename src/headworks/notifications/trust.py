"""Verifies the certificates of mail servers and webhook receivers."""

from __future__ import annotations

import ssl

from headworks.notifications.delivery import Undelivered


def client_context(ca: str) -> ssl.SSLContext:
    """Trust the system's authorities, and those in the file `ca` if it is given."""
    context = ssl.create_default_context()
    if ca:
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 rejects what `openssl req -x509` creates
        try:
            context.load_verify_locations(ca)
        except OSError as error:
            raise Undelivered(f"cannot load the CA file {ca}: {error.strerror}", hint="use a PEM file") from None
    return context


def untrusted(host: str, error: ssl.SSLCertVerificationError) -> Undelivered:
    """The error for a certificate that was rejected."""
    hint = "check the host name; for a private CA, add `ca=FILE` to a URL in `alerts:`, or set SSL_CERT_FILE for a task"
    return Undelivered(f"cannot verify the certificate of {host}: {error.verify_message}", hint=hint)
