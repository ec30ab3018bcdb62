"""Validates a server certificate before clients see it, with an in-memory TLS handshake.

This finds problems by the same library checks that would make clients reject the certificate.
"""

import ssl
from contextlib import suppress

from headworks.errors import Refused

_NAME = "name_of_server"  # an attribute of connections
STEPS = 3  # round trips that complete any handshake


def server_context(certificate: str, key: str) -> ssl.SSLContext:
    """Build a server's TLS context. Raise `Refused` if the files are unusable."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.sni_callback = _remember_name
    try:
        context.load_cert_chain(certificate, key, password=lambda: b"")  # otherwise OpenSSL prompts on the terminal
    except FileNotFoundError as error:
        raise Refused(f"cannot read {certificate} or {key}: file not found") from error
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise Refused(f"the key {key} does not match the certificate {certificate}") from error
        hint = "use PEM files and a key without a passphrase"
        raise Refused(f"cannot use the certificate {certificate} with {key}", hint=hint) from error
    except OSError as error:
        raise Refused(f"cannot read {certificate} or {key}: {(error.strerror or 'unknown error').lower()}") from error
    return context


def _remember_name(connection: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
    setattr(connection, _NAME, name)


def name_used(connection: object) -> str:
    """The server name (SNI) that a client sent, or an empty string if it used an IP address."""
    return getattr(connection, _NAME, None) or ""


def valid_until(certificate: str, key: str) -> float:
    """The expiry of a certificate, in seconds since the epoch. Raises `Refused` if clients would reject it now."""
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    server_side = server_context(certificate, key).wrap_bio(to_server, to_client, server_side=True)
    try:
        client.load_verify_locations(certificate)
        client_side = client.wrap_bio(to_client, to_server)
        for _ in range(STEPS):
            for side in (client_side, server_side):
                with suppress(ssl.SSLWantReadError):
                    side.do_handshake()
        peer_certificate = client_side.getpeercert() or {}
    except ssl.SSLCertVerificationError as error:
        reason = error.verify_message.removeprefix("certificate ")
        raise Refused(f"clients will reject the certificate {certificate}: it {_describe_failure(reason)}") from error
    except ssl.SSLError as error:
        raise Refused(f"cannot use the certificate {certificate}: {error.reason}") from error
    return float(ssl.cert_time_to_seconds(str(peer_certificate["notAfter"])))


def _describe_failure(reason: str) -> str:
    return reason if reason.startswith(("has ", "is ")) else f"fails verification ({reason})"
