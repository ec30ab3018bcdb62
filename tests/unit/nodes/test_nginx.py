"""A real nginx with a node's configuration routes each connection to its destination, unchanged."""

import socket
import ssl
import time
from contextlib import nullcontext, suppress
from pathlib import Path

import pytest

from headworks.errors import NotFound
from headworks.nodes.calls import context_of, open_tls
from headworks.nodes.identity import Peer, server_name
from headworks.nodes.nginx import (
    DETOUR,
    NODES,
    PREREAD_S,
    MachineSettings,
    configuration,
    instructions,
    internal_address,
    program,
)
from support.nginx import Greeter, module, nginx, running, three_ports, tls_of
from support.nodes import Authority
from support.ports import free_port
from support.waiting import TIMEOUT_S


@pytest.fixture(scope="module")
def plant() -> Authority:
    return Authority("A plant with a long name, as some have it")


@pytest.mark.parametrize(("version", "is_enough"), [("1.18.0 (Ubuntu)", False), ("1.20.0", True), ("2.0.1", True)])
def test_an_old_nginx_is_refused(
    version: str, is_enough: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "nginx").write_text(f"#!/bin/sh\necho 'nginx version: nginx/{version} --with-stream' >&2\n")
    (tmp_path / "nginx").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with nullcontext() if is_enough else pytest.raises(NotFound, match=r"nginx 1\.18: it is too old"):
        assert program()[0] == str(tmp_path / "nginx")


def test_each_connection_is_routed_to_its_backend(plant: Authority, tmp_path: Path) -> None:
    port, api, sshd = free_port(), free_port(), free_port()
    first = plant.node(tmp_path / "first", "first", f"127.0.0.1:{api}")
    edge = plant.node(tmp_path / "edge", "edge-1")
    text = configuration(first, MachineSettings([f"127.0.0.1:{port}"], f"127.0.0.1:{sshd}", str(tmp_path), module()))
    ssh_server, api_server = Greeter(sshd, b"SSH-2.0-x\r\n"), Greeter(api, b"hello ", tls_of(first))
    with running(ssh_server), running(api_server), nginx(tmp_path, text, port):
        with open_tls(context_of(edge), plant.platform, Peer("first", f"127.0.0.1:{port}"), 10) as secure:
            assert secure.recv(100) == b"hello edge-1", "nginx ended the TLS connection of a node"
        with pytest.raises(OSError):
            open_tls(context_of(edge), plant.platform, Peer("other", f"127.0.0.1:{port}"), 10)
        with socket.create_connection(("127.0.0.1", port), 10) as client:
            client.sendall(b"SSH-2.0-y\r\n")
            assert client.recv(100).startswith(b"SSH-2.0-x")
        began = time.monotonic()
        with socket.create_connection(("127.0.0.1", port), 60) as client:
            assert client.recv(100) == b"", "a silent client occupies sshd"
        assert time.monotonic() - began > PREREAD_S / 2


def test_without_sshd_only_nodes_are_admitted(plant: Authority, tmp_path: Path) -> None:
    port = free_port()
    name = "a-name-of-the-longest-kind-that-a-node-can-have-in-this-platform"
    first = plant.node(tmp_path / "first", name, f"127.0.0.1:{three_ports()}")
    text = configuration(first, MachineSettings([f"127.0.0.1:{port}"], "", str(tmp_path), module()))
    with nginx(tmp_path, text, port), socket.create_connection(("127.0.0.1", port), 10) as client:
        client.sendall(b"SSH-2.0-y\r\n")
        assert client.recv(100) == b""


def test_a_port_conflict_with_a_web_server_suggests_its_configuration(plant: Authority, tmp_path: Path) -> None:
    """nginx must accept the suggested configuration."""
    api, port = three_ports(), free_port()
    first = plant.node(tmp_path / "first", "first", f"127.0.0.1:{api}")
    lines = [line for line in instructions(first).splitlines() if line.startswith("    ")]
    text = "\n".join(lines).replace("listen 443;", f"listen 127.0.0.1:{port};")
    text = text.replace(internal_address(first, DETOUR), f"127.0.0.1:{free_port()}")
    whole = f"load_module {module()}; pid {tmp_path}/pid; events {{}}\n{text}"
    edge = plant.node(tmp_path / "edge", "edge-1")
    peer = Peer("first", f"127.0.0.1:{port}")
    with (
        running(Greeter(api, b"hello ", tls_of(first))),
        socket.create_server(("127.0.0.1", api + NODES)) as published,
        nginx(tmp_path, whole, port),
        open_tls(context_of(edge), plant.platform, peer, 10) as secure,
    ):
        assert secure.recv(100) == b"hello edge-1"
        name = server_name("first", plant.platform).replace("api.", "p6432.", 1)
        plain = socket.create_connection(("127.0.0.1", port))
        with context_of(edge).wrap_socket(plain, do_handshake_on_connect=False, server_hostname=name) as to:
            to.setblocking(False)
            with suppress(ssl.SSLWantReadError):
                to.do_handshake()  # only its first message
            published.settimeout(TIMEOUT_S)
            with published.accept()[0] as passed:
                assert passed.recv(6) == b"PROXY "
