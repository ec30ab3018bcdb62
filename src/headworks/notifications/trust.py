"""Verifies the certificates of mail servers and webhook receivers."""

import ssl

from headworks.errors import Refused
from headworks.foundation.client_tls import ClientTls
from headworks.foundation.outbound import Outbound
from headworks.notifications.delivery import Undelivered

TRUST_HINT = "check the host name; for a private CA, list its file in `outbound.ca`, or add `ca=FILE` to the URL"


def client_context(ca: str, outbound: Outbound) -> ssl.SSLContext:
    """Trust the system's and the platform's authorities, and those in the file `ca` if it is given."""
    try:
        return ClientTls(ca).context("alerts", with_system_cas=True, additional_cas=outbound.ca)
    except Refused as error:
        cause = getattr(error.__cause__, "strerror", "")
        raise Undelivered(f"cannot load the CA file {ca}: {cause}", hint="use a PEM file") from None


def untrusted(host: str, error: ssl.SSLCertVerificationError) -> Undelivered:
    """The error for a certificate that was rejected."""
    return Undelivered(f"cannot verify the certificate of {host}: {error.verify_message}", hint=TRUST_HINT)
