"""tinyproxy with a login, and a private CA. Only the proxy resolves `HOST`, to 127.0.0.1."""

import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from support.ports import free_port
from support.waiting import wait_for

HOST = "partner.test"
USER, PASSWORD = "plant", "pr0xy-pass"


class HttpProxy(NamedTuple):
    """`tls` is for servers named `HOST` or `localhost`, which `ca` verifies. `pem` has their certificate and key."""

    port: int
    log: Path
    ca: Path
    pem: Path
    tls: ssl.SSLContext

    @property
    def url(self) -> str:
        return f"http://{USER}:{PASSWORD}@127.0.0.1:{self.port}"

    @property
    def setting(self) -> str:
        """The value of `outbound:`, with the password in the secret `proxy`."""
        return f"{{proxy: 'http://{USER}:${{secret:proxy}}@127.0.0.1:{self.port}', ca: {self.ca}}}"

    def requests(self, url: str) -> int:
        """How often a client asked for the server of this URL."""
        server = url.split("/")[2]
        return sum("Request (" in line and server in line for line in self.log.read_text().splitlines())


def behind_proxy(url: str) -> str:
    """The URL of a loopback server that can only be reached through the proxy."""
    return url.replace("127.0.0.1", HOST).replace("localhost", HOST)


def private_ca(directory: Path, host: str = HOST) -> tuple[Path, Path]:
    """Return the files of the CA and of a server certificate with its key."""
    ca, key, pem = directory / "private-ca.pem", directory / "private-ca.key", directory / "partner.pem"
    new = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    authority = ["-subj", "/CN=Plant CA", "-addext", "keyUsage=keyCertSign", "-keyout", str(key), "-out", str(ca)]
    server = ["-subj", f"/CN={host}", "-CA", str(ca), "-CAkey", str(key), "-keyout", "-"]
    server += ["-addext", f"subjectAltName=DNS:{host},DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*new, *authority], check=True, capture_output=True)
    pem.write_bytes(subprocess.run([*new, *server], check=True, capture_output=True).stdout)
    return ca, pem


@contextmanager
def http_proxy(directory: Path) -> Iterator[HttpProxy]:
    resolver = next(Path("/usr/lib").glob("*/libnss_wrapper.so"), None)
    if not shutil.which("tinyproxy") or resolver is None:
        pytest.skip("needs tinyproxy and nss_wrapper")
    port, settings, log, hosts = free_port(), *(directory / f"tinyproxy.{end}" for end in ("conf", "log", "hosts"))
    hosts.write_text(f"127.0.0.1 {HOST}\n")
    settings.write_text(f'Port {port}\nListen 127.0.0.1\nBasicAuth {USER} {PASSWORD}\nLogFile "{log}"\n')
    ca, pem = private_ca(directory)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pem)
    environment = {"PATH": "/usr/bin", "LD_PRELOAD": str(resolver), "NSS_WRAPPER_HOSTS": str(hosts)}
    with subprocess.Popen(["tinyproxy", "-d", "-c", settings], env=environment) as process:
        try:
            wait_for(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, "tinyproxy")
            yield HttpProxy(port, log, ca, pem, tls)
        finally:
            process.kill()
