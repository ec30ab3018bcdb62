"""Pebble, the ACME test server, on the loopback. Its own DNS server resolves every name to 127.0.0.1."""

import json
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from support.certificates import self_signed
from support.ports import free_port
from support.waiting import wait_for

ORDERED, ISSUED = "Added order", "Issued certificate"


class Pebble(NamedTuple):
    """`acme` is the value of that key in YAML; `browser` trusts the issued certificates."""

    acme: str
    http_port: int  # on which it validates challenges
    browser: ssl.SSLContext
    log: Path
    directory: str
    ca: Path  # verifies its API

    def count(self, event: str) -> int:
        return self.log.read_text().count(event)


@contextmanager
def pebble(directory: Path, http: int = 0, **options: Any) -> Iterator[Pebble]:
    """`http` is the port of the challenges. `options` are Pebble's."""
    if not shutil.which("pebble"):
        pytest.skip("needs pebble")
    api, management, dns, dns_management = (free_port() for _ in range(4))
    http = http or free_port()
    directory.mkdir(exist_ok=True)
    pem, settings, log = directory / "pebble.pem", directory / "pebble.json", directory / "pebble.log"
    pem.write_text(self_signed("localhost", -1, 30))
    addresses = {"listenAddress": f"127.0.0.1:{api}", "managementListenAddress": f"127.0.0.1:{management}"}
    keys = {"certificate": str(pem), "privateKey": str(pem)}
    settings.write_text(json.dumps({"pebble": {**addresses, **keys, "httpPort": http, "tlsPort": http, **options}}))
    resolver = ["pebble-challtestsrv", f"-dns01=127.0.0.1:{dns}", f"-management=127.0.0.1:{dns_management}"]
    resolver += ["-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]
    authority = [str(shutil.which("pebble")), "-config", str(settings), "-dnsserver", f"127.0.0.1:{dns}"]
    environment = {"PATH": "/usr/bin", "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    with ExitStack() as stack, log.open("ab") as output:
        for command in (resolver, authority):
            process = stack.enter_context(subprocess.Popen(command, env=environment, stdout=output, stderr=output))
            stack.callback(process.kill)
        for port in (api, management, dns_management):
            wait_for(lambda port=port: socket.create_connection(("127.0.0.1", port)).close() is None, "pebble")
        with closing(
            HTTPSConnection("localhost", management, context=ssl.create_default_context(cafile=pem))
        ) as client:
            client.request("GET", "/roots/0")
            browser = ssl.create_default_context(cadata=client.getresponse().read().decode())
        browser.verify_flags &= ~ssl.VERIFY_X509_STRICT
        url = f"https://localhost:{api}/dir"
        yield Pebble(f"{{directory: '{url}', ca: {pem}}}", http, browser, log, url, pem)
