"""Cluster node homes that are created without starting any process, and real nodes on the loopback."""

import os
import signal
import ssl
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from headworks.home import Layout
from headworks.nodes import certificates
from headworks.nodes.calls import client_context
from headworks.nodes.identity import Identity, KeyFiles, save
from support.cli import Site, site
from support.ports import free_port


class Authority:
    """The CA of a platform whose first node is `first`."""

    def __init__(self, platform: str = "plant", first_address: str = "127.0.0.1:1") -> None:
        self.platform, self.first_address = platform, first_address
        self.own = certificates.authority(platform)

    def node(self, home: Path, name: str, address: str = "127.0.0.1:1") -> Identity:
        """Make this home a node."""
        asked = certificates.request(name)
        signed = certificates.sign(**self.own, request=asked["request"], name=name, platform=self.platform)
        keys = KeyFiles(signed["certificate"], asked["key"], self.own["certificate"])
        node_identity = Identity(name, self.platform, address, address, "first", self.first_address, signed["serial"])
        return save(home, node_identity, keys)


def signed_again(node: Identity, authority_key: str, until: datetime, file: Path) -> ssl.SSLContext:
    """A client with a node's certificate, changed only in its expiry and signing key."""
    own = x509.load_pem_x509_certificate(Path(node.home, Layout.NODE_CERTIFICATE).read_bytes())
    same = own.issuer, own.subject, own.public_key(), own.serial_number, datetime(1970, 1, 1)
    builder = x509.CertificateBuilder(*same, until, list(own.extensions))
    signed = builder.sign(load_pem_private_key(authority_key.encode(), None), SHA256())
    file.write_bytes(signed.public_bytes(Encoding.PEM))
    context = client_context(Path(node.home, Layout.NODE_AUTHORITY).read_text())
    context.load_cert_chain(file, Path(node.home, Layout.NODE_KEY))
    return context


@contextmanager
def joined(names: Sequence[str], units: str) -> Iterator[dict[str, Site]]:
    """Running nodes of one platform. Each has these units, in which `{0}` is its name."""
    with ExitStack() as closing:
        sites = {name: closing.enter_context(site()) for name in names}
        for name, machine in sites.items():
            node_options = "--node", name, "--address", f"127.0.0.1:{free_port()}"
            if name == names[0]:
                machine.up(units.format(name))
                machine.hw("node", "invite", *node_options).good()
            else:
                word = sites[names[0]].hw("node", "invite", "--json").good().json["word"]
                machine.hw("node", "join", word, *node_options).good()
                machine.up(units.format(name))
        yield sites


@contextmanager
def frozen(machine: Site) -> Iterator[None]:
    """Suspend a node's system process: connections are accepted but get no response."""
    pid = machine.pid("system")
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        with suppress(ProcessLookupError):  # boot kills it after a long silence
            os.kill(pid, signal.SIGCONT)
