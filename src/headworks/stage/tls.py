"""TLS settings and connection errors of the MQTT and HTTP connectors."""

from __future__ import annotations

import ssl
from collections.abc import Mapping

from headworks.errors import Refused, Unavailable
from headworks.foundation.client_tls import ClientTls


def client_context(options: Mapping[str, str]) -> ssl.SSLContext:
    """The context for an address. A missing file is an outage, because another unit may still create it."""
    try:
        return ClientTls.from_options(options).context("the stage")
    except Refused as error:
        raise Unavailable(error.message, hint=error.hint) from error


def unreachable(server: str, cause: object) -> Unavailable:
    """The error for a failed connection."""
    if isinstance(cause, ssl.SSLCertVerificationError):
        hint = "for a private CA, add the option `ca=FILE`"
        return Unavailable(f"cannot verify the certificate of {server}: {cause.verify_message}", hint=hint)
    return Unavailable(f"cannot reach {server}: {getattr(cause, 'strerror', None) or cause}")
