"""TLS for cluster store connections, from the address options `ca`, `certificate`, `key` and `check_host`.

Used by `etcd/address.py` and `zookeeper/address.py`.
"""

from __future__ import annotations

import ssl

from headworks.errors import Refused


def client_context(server: str, ca: str, certificate: str, key: str, *, check_host: bool) -> ssl.SSLContext:
    """Load the certificate files. `ca` replaces the system CAs. `server` is the engine's name, for error messages.

    Avoids `create_default_context`, which since Python 3.13 rejects CAs that the servers' own clients accept.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = check_host
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        if ca:
            context.load_verify_locations(ca)
        else:
            context.load_default_certs()
        if certificate:
            context.load_cert_chain(certificate, key or None, password="")  # never prompt on the terminal
    except OSError as error:
        files = ", ".join(filter(None, (ca, certificate, key)))
        reason = getattr(error, "reason", None) or error.strerror or "invalid certificate files"
        raise Refused(f"cannot use the certificates for {server}: {reason}", hint=f"check {files}") from error
    return context


def reason_of(error: ssl.SSLError) -> str:
    """A readable reason for a certificate being rejected by either side."""
    return getattr(error, "verify_message", "") or (error.reason or str(error)).replace("_", " ").lower()
