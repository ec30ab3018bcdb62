"""A real nginx with a test's configuration, and upstream servers for it."""

import os
import resource
import socket
import socketserver
import ssl
import subprocess
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psutil

from headworks.home import Layout
from headworks.nodes import nginx as front
from headworks.nodes.identity import Identity, host_and_port
from headworks.nodes.published import Neighbour, Ports, Served, configuration
from support.debian_programs import unpacked
from support.ports import free_port
from support.waiting import wait_for


class Greeter(socketserver.ThreadingTCPServer):
    """An echo server that first sends a banner, like sshd. With TLS it includes the client's name."""

    allow_reuse_address = True

    def __init__(self, port: int, greeting: bytes, context: ssl.SSLContext | None = None) -> None:
        self.greeting, self.context = greeting, context
        super().__init__(("127.0.0.1", port), Greeting)


class Greeting(socketserver.BaseRequestHandler):
    server: Greeter

    def handle(self) -> None:
        connection, name = self.request, b""
        if self.server.context is not None:
            connection = self.server.context.wrap_socket(connection, server_side=True)
            name = dict(pair[0] for pair in connection.getpeercert()["subject"])["commonName"].encode()
        connection.sendall(self.server.greeting + name)
        connection.sendall(connection.recv(100))


def tls_of(identity: Identity) -> ssl.SSLContext:
    """The TLS settings of a node's listener."""
    context, folder = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), Path(identity.home, "runtime/node")
    context.load_cert_chain(folder / "certificate.pem", folder / "key.pem")
    context.load_verify_locations(folder / "authority.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    return context


@contextmanager
def running(server: Greeter) -> Iterator[None]:
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02})
    thread.start()
    try:
        yield
    finally:
        server.shutdown()
        server.server_close()
        thread.join()


@contextmanager
def nginx(folder: Path, text: str, port: int) -> Iterator[None]:
    """Test this configuration, and run nginx with it."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    (folder / "nginx.conf").write_text(text)
    command = [unpacked("nginx") / "usr/sbin/nginx", "-p", folder, "-e", "stderr", "-c", folder / "nginx.conf"]
    tested = subprocess.run([*command, "-t"], capture_output=True, text=True, check=False)
    assert tested.returncode == 0 and "[warn]" not in tested.stderr, tested.stderr
    for path in folder.iterdir():
        if path.is_socket():  # created by the configuration test
            path.unlink()
    more = ["" if "daemon off;" in text else "daemon off;", "" if os.geteuid() else "user root;"]
    with (folder / "log").open("wb") as log:
        process = subprocess.Popen([*command, "-g", " ".join(more)], stdout=log, stderr=log)
    try:
        wait_for(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, "nginx")
        wait_for(psutil.Process(process.pid).children, "its workers, which start when it listens on all ports")
        yield
    finally:
        process.terminate()
        process.wait()


def module() -> str:
    """The stream module of Debian's nginx."""
    return str(unpacked("libnginx-mod-stream") / "usr/lib/nginx/modules/ngx_stream_module.so")


def wrapper_in(folder: Path) -> str:
    """Create an `nginx` command that runs the unpacked package. Returns a PATH on which nodes find it."""
    has_module = any(Path(modules, front.MODULE).exists() for modules in front.MODULE_DIRECTORIES)
    directives = ("" if has_module else f"load_module {module()};") + ("" if os.geteuid() else "user root;")
    (folder / "nginx").write_text(f"""#!/bin/sh
[ "$1" != -V ] || exec echo --with-stream >&2
case "$*" in */runtime/proxy/*) exec {unpacked("nginx")}/usr/sbin/nginx "$@";; esac
exec {unpacked("nginx")}/usr/sbin/nginx -g "{directives} " "$@"
""")
    (folder / "nginx").chmod(0o755)
    return f"{folder}:{os.environ['PATH']}"


def three_ports() -> int:
    """Reserve three consecutive ports and return the last: nginx uses those below the platform's port."""
    ports = [free_port() for _ in range(3)]
    while ports[2] - ports[0] != 2:
        ports = [*ports[1:], free_port()]
    return ports[2]


@contextmanager
def node(identity: Identity, here: Served, others: Mapping[str, Neighbour], ssh: str = "") -> Iterator[int]:
    """Run both nginx instances of a node, and yield its public port."""
    home, port = Path(identity.home), host_and_port(identity.address)[1]
    own, before = home / Layout.NGINX_FOLDER, home / "front"
    for folder in (own / "temporary", before):
        folder.mkdir(parents=True, exist_ok=True)
    listen = front.MachineSettings([f"127.0.0.1:{port}"], ssh, str(before), module())
    with ExitStack() as closing:
        text = configuration(Ports(identity, here, frozenset(here), others, {}, module()))
        closing.enter_context(nginx(own, text, host_and_port(front.internal_address(identity, front.NODES))[1]))
        closing.enter_context(nginx(before, front.configuration(identity, listen), port))
        yield port
