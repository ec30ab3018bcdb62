"""Client TLS for connectors, stores and alerts: the options `ca`, `certificate`, `key` and `check_host`.

`ssl` is imported on first use, because commands that only parse an address must start quickly.
"""

import os
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple
lazy import ssl

from headworks.errors import Refused
from headworks.native.ca_bundles import system_bundle

FILE_OPTIONS = ("ca", "certificate", "key")


class ClientTls(NamedTuple):
    """The paths of PEM files; empty if unset. Without `key`, the certificate's file contains the key."""

    ca: str = ""
    certificate: str = ""
    key: str = ""
    check_host: bool = True

    @classmethod
    def from_options(cls, options: Mapping[str, str]) -> ClientTls:
        """Read the options of an address."""
        ca, certificate, key = (options.get(name, "") for name in FILE_OPTIONS)
        return cls(ca, certificate, key, options.get("check_host") != "false")

    def context(self, server: str, *, with_system_cas: bool = False, additional_cas: str = "") -> ssl.SSLContext:
        """Load the files. `ca` replaces the system CAs unless `with_system_cas` is set. Raises Refused.

        `additional_cas` are PEM certificates that count as system CAs.

        Avoids `create_default_context`, which since Python 3.13 rejects the CAs that `openssl req -x509` creates.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = self.check_host
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if with_system_cas or not self.ca:
            _load_system_cas(context)
            if additional_cas:
                context.load_verify_locations(cadata=additional_cas)
        files = self.ca
        try:
            if self.ca:
                context.load_verify_locations(self.ca)
            if self.certificate:
                files = " and ".join(filter(None, (self.certificate, self.key)))
                context.load_cert_chain(self.certificate, self.key or None, password="")  # never prompt on the terminal
        except OSError as error:
            reason = getattr(error, "reason", None) or error.strerror or "invalid certificate files"
            message = f"cannot use the certificates for {server}: {reason} ({files})"
            raise Refused(message, hint="use unencrypted PEM files") from error
        return context


def _load_system_cas(context: ssl.SSLContext) -> None:
    """Fall back to the operating system's bundle if Python has none, like that of python.org on macOS."""
    context.load_default_certs()
    is_chosen = "SSL_CERT_FILE" in os.environ or "SSL_CERT_DIR" in os.environ
    if not is_chosen and not context.cert_store_stats()["x509"] and (bundle := system_bundle()):
        with suppress(OSError):  # an empty bundle; `ca` may still suffice
            context.load_verify_locations(bundle)


def rejection_reason(error: ssl.SSLError) -> str:
    """A readable reason for a certificate being rejected by either side."""
    return getattr(error, "verify_message", "") or (error.reason or str(error)).replace("_", " ").lower()
