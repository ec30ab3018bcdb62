"""Builds `outbound:`. The certificates become part of the spec, so that plans, rollbacks and backups include them."""

import os
import re
import ssl
from contextlib import suppress
from functools import partial
from ipaddress import ip_network
from pathlib import Path

from headworks.config.building.addresses import is_host
from headworks.config.building.credentials import LITERAL_PASSWORD, admitted
from headworks.config.building.declared import Declared
from headworks.config.building.host_checks import Checks
from headworks.config.building.private_files import secret_reference
from headworks.config.inline_secrets import has_literal_password
from headworks.config.outbound import PROXY_SYNTAX, is_proxy_url
from headworks.config.reading.text_files import read_text
from headworks.config.schema.outbound import OutboundConnections
from headworks.errors import Refused
from headworks.foundation.plaintext import admit_plaintext
from headworks.model.specs import OutboundSettings

CA_BYTES_MAX = 64 * 1024
EXCEPTIONS_MAX = 200
_REFERENCE = re.compile(r"\$\{(?:secret|file):[^}]*\}")
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


def build_outbound(declared: Declared, settings: OutboundConnections, checks: Checks) -> OutboundSettings:
    """The proxy keeps its `${secret:…}` and `${file:…}`."""
    proxy = _proxy(declared, settings.proxy, checks) if settings.proxy else ""
    no_proxy = tuple(_exception(declared, entry, number) for number, entry in enumerate(settings.no_proxy))
    if len(no_proxy) > EXCEPTIONS_MAX:
        declared.refuse(("outbound", "no_proxy"), f"too many exceptions (the limit is {EXCEPTIONS_MAX})")
    ca = "".join(_certificates(declared, file, number) for number, file in enumerate(settings.ca))
    if len(ca) > CA_BYTES_MAX:
        hint = "list only your own authorities; those of the system remain trusted"
        declared.refuse(("outbound", "ca"), f"the certificates exceed {CA_BYTES_MAX // 1024} KiB", hint)
    return OutboundSettings(proxy, no_proxy, ca)


def _proxy(declared: Declared, written: str, checks: Checks) -> str:
    path = ("outbound", "proxy")
    url = declared.text(written, *path, secrets=True).strip()
    if has_literal_password(url):
        declared.refuse(path, *LITERAL_PASSWORD)
        return url
    url = admitted(
        declared, path, url, partial(admit_plaintext, remedy="have the proxy accept this machine without a login")
    )
    for reference in _REFERENCE.findall(url):
        secret_reference(declared, reference, path, checks, "proxy-password")
    is_in_secret = _REFERENCE.fullmatch(url)
    if not is_in_secret and not is_proxy_url(_REFERENCE.sub("1", url)):
        declared.refuse(path, "the proxy must be an HTTP URL with a host and a port", PROXY_SYNTAX)
    return url


def _exception(declared: Declared, written: str, number: int) -> str:
    """Return the spelling that most programs understand."""
    with suppress(ValueError):
        network = ip_network(written.strip("[]"), strict=False)
        return str(network.network_address if network.num_addresses == 1 else network)
    domain = written.lower().removeprefix("*.").strip(".")
    if not is_host(domain):
        hint = "list each one separately and without a port, as in [plant.example, 10.0.0.0/8]"
        declared.refuse(("outbound", "no_proxy", number), f"`{written}` is not a domain, address or network", hint)
    return domain


def _certificates(declared: Declared, written: str, number: int) -> str:
    """Only certificates are kept, because the file may also hold a private key."""
    path = ("outbound", "ca", number)
    file = Path(declared.folder(*path), os.path.expanduser(written))
    try:
        text = read_text(file, f"CA file {file}")
    except Refused as error:
        declared.refuse(path, error.message, "use a PEM file with only your own authorities")
        return ""
    if text is None:
        declared.refuse(path, f"the CA file {file} does not exist", "check the path")
        return ""
    certificates = "".join(f"{block}\n" for block in _CERTIFICATE.findall(text))
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificates)
    except ssl.SSLError, ValueError:
        hint = "use a PEM file; convert a DER file with `openssl x509 -inform der -in FILE`"
        declared.refuse(path, f"{file} contains no valid certificate", hint)
    return certificates
