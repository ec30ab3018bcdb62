"""Verifies the certificates of mail servers and webhook receivers."""

from __future__ import annotations

import ssl

from headworks.errors import Refused
from headworks.foundation.client_tls import ClientTls
from headworks.notifications.delivery import Undelivered


def client_context(ca: str) -> ssl.SSLContext:
    """Trust the system's authorities, and those in the file `ca` if it is given."""
    try:
        return ClientTls(ca).context("alerts", with_system_cas=True)
    except Refused as error:
        cause = getattr(error.__cause__, "strerror", "")
        raise Undelivered(f"cannot load the CA file {ca}: {cause}", hint="use a PEM file") from None


def untrusted(host: str, error: ssl.SSLCertVerificationError) -> Undelivered:
    """The error for a certificate that was rejected."""
    hint = "check the host name; for a private CA, add `ca=FILE` to a URL in `alerts:`, or set SSL_CERT_FILE for a task"
    return Undelivered(f"cannot verify the certificate of {host}: {error.verify_message}", hint=hint)
