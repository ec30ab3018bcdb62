"""How stages connect to other machines: their own TLS options, and the platform's `outbound:` setting."""

import os
import ssl
import time
from collections.abc import Mapping
from functools import lru_cache

from headworks.errors import Refused, Unavailable
from headworks.foundation.client_tls import ClientTls
from headworks.foundation.outbound import Outbound
lazy from headworks.config.outbound import read_outbound

OUTBOUND_TTL_S = 1.0


def current_outbound() -> Outbound:
    """The platform's setting. Cheap enough to call for each request."""
    home = os.environ.get("HEADWORKS_HOME", "")
    return _read_outbound(home, int(time.monotonic() / OUTBOUND_TTL_S)) if home else Outbound()


@lru_cache(maxsize=1)
def _read_outbound(home: str, _period: int) -> Outbound:
    return read_outbound(home)


def client_context(options: Mapping[str, str]) -> ssl.SSLContext:
    """The context for an address. A missing file is an outage, because another unit may still create it."""
    try:
        return ClientTls.from_options(options).context("the stage", additional_cas=current_outbound().ca)
    except Refused as error:
        raise Unavailable(error.message, hint=error.hint) from error


def trust_hint(options: Mapping[str, str]) -> str:
    """The advice for a certificate that was rejected."""
    if ClientTls.from_options(options).ca:
        return "`ca=` replaces all other CAs; to add to the system's instead, move the file to `outbound.ca`"
    return "for a private CA, add the option `ca=FILE`, or list the file in `outbound.ca`"


def unreachable(server: str, cause: OSError, options: Mapping[str, str]) -> Unavailable:
    """The error for a failed connection."""
    if isinstance(cause, ssl.SSLCertVerificationError):
        message = f"cannot verify the certificate of {server}: {cause.verify_message}"
        return Unavailable(message, hint=trust_hint(options))
    return Unavailable(f"cannot reach {server}: {cause.strerror or cause}")
