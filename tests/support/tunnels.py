"""OpenSSH for the reverse tunnels of edge nodes. The server is unpacked, because installing it would start it."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil

from headworks.client import Client
from support.cli import Site
from support.debian_programs import unpacked
from support.waiting import wait_for


@contextmanager
def with_openssh() -> Iterator[None]:
    """Nodes that start inside this block find `sshd`."""
    if Path("/usr/sbin/sshd").exists():
        yield
        return
    path = os.environ["PATH"]
    with TemporaryDirectory(prefix="hw-sshd-") as name:
        directory = Path(name)
        files = shutil.copytree(unpacked("openssh-server", "libwrap0"), directory / "files", symlinks=True)
        libraries = ":".join(map(str, files.glob("**/*-linux-gnu")))
        (directory / "sshd").write_text(f'#!/bin/sh\nLD_LIBRARY_PATH={libraries} exec {files}/usr/sbin/sshd "$@"\n')
        for public in (directory, files, directory / "sshd"):  # under root, it runs as another user
            public.chmod(0o755)
        os.environ["PATH"] = f"{directory}:{path}"
        try:
            yield
        finally:
            os.environ["PATH"] = path


def wait_for_tunnel(server: Site, edge: str) -> None:
    wait_for(lambda: Client(server.home, node=edge).units(), f"the tunnel of {edge}", timeout_s=180)


def ssh_processes(node: Site) -> list[psutil.Process]:
    """The `ssh` and `sshd` processes of a node."""
    processes = []
    for child in psutil.Process(node.pid("system")).children(recursive=True):
        with suppress(psutil.Error):
            processes += [child] if child.name() in ("ssh", "sshd") else []
    return processes
