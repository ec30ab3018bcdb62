"""Machines for the tests of boot.sh, and the files that it installs from."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import pytest

from support.debian_machines import Machine, debian_machines, only_443, plain_machine
from support.debian_programs import fetched
from support.tidy import ROOT
from support.waiting import wait_for
from support.wheels import locked_wheels

NGINX = "nginx", "nginx-common", "libnginx-mod-stream"
INSTALLATION = (ROOT / "docs/installation.md").read_text()
EXTRAS = re.findall(r"wheels './headworks\[(.*)]'", INSTALLATION)[0].split(",")
NAME = "shop.example.com"
HOME = "var/lib/headworks"
SHOP = f"""
version: 2
platform: headworks
services:
  web:
    command: [python3, web.py]
    instances: 3
    listen: {{http: "tcp://127.0.0.1:8080"}}
    publish: {{port: 8080, name: {NAME}}}
"""
WEB = """
import socket
from http.server import BaseHTTPRequestHandler, HTTPServer

class Shop(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"shop")

server = HTTPServer(("", 0), Shop, bind_and_activate=False)
server.socket = socket.socket(fileno=3)
server.serve_forever()
"""


def build_kit(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The offline installation kit."""
    folder = tmp_path_factory.mktemp("kit") / "kit"
    folder.mkdir()
    shutil.copy(ROOT / "boot.sh", folder)
    locked_wheels(folder / "wheels", [f".[{','.join(EXTRAS)}]"])
    shutil.copytree(fetched(*NGINX), folder / "debs")
    return folder


@contextmanager
def pair(folder: Path, kit: Path, *, behind_router: bool = False) -> Iterator[tuple[Machine, Machine]]:
    with debian_machines(folder, behind_router=behind_router) as both:
        for machine in both:
            shutil.copytree(kit, machine.root / "opt/kit")
        yield both


def preinstall(kit: Path, *machines: Machine) -> None:
    """Give the machines a copy of the /opt/headworks that boot.sh builds from this kit.

    pip takes most of a first run. With the copy, boot.sh skips it and still does all other steps.
    """
    for machine in machines:
        subprocess.run(["cp", "-a", _installation(kit), machine.root / "opt"], check=True)


@cache
def _installation(kit: Path) -> Path:
    disk = kit.with_name("disk")
    disk.mkdir(exist_ok=True)
    with plain_machine(disk) as machine:
        shutil.copytree(kit, machine.root / "opt/kit")
        machine.run("/opt/kit/boot.sh --update-only")
        subprocess.run(["cp", "-a", machine.root / "opt/headworks", kit.parent], check=True)
    return kit.with_name("headworks")


def listening(machine: Machine) -> set[str]:
    """Return the listeners that other machines can reach."""
    places = [line.split()[4] for line in machine.run("ss -Htuln").splitlines()]
    return {location for location in places if not location.startswith(("127.", "[::1]"))}


def nodes(machine: Machine) -> dict[str, str]:
    return {node["name"]: node["state"] for node in json.loads(machine.run("hw node ls --json"))["nodes"]}


def programs(machine: Machine, app: str = "") -> dict[str, int]:
    """The instances that run on this machine, with their pids."""
    units = json.loads(machine.run(f"hw ps --json --node {machine.name} 2>/dev/null"))["units"]
    own = [unit for unit in units if unit["pid"] and app in ("", unit["app"])]
    return {f"{unit['name']}.{unit['instance'] or ''}".rstrip("."): unit["pid"] for unit in own}


def package(folder: Path, name: str, version: str = "9.0-1", postinst: str = "", **fields: str) -> None:
    """Create an empty Debian package in this directory."""
    about = {"Package": name, "Version": version, "Architecture": "all", "Maintainer": "a", "Description": "a"} | fields
    control = folder / "source/DEBIAN"
    control.mkdir(parents=True)
    control.chmod(0o755)
    (control / "control").write_text("".join(f"{key}: {value}\n" for key, value in about.items()))
    if postinst:
        (control / "postinst").write_text(f"#!/bin/sh\n{postinst}\n")
        (control / "postinst").chmod(0o755)
    file = folder / f"{name}_{version}_{about['Architecture']}.deb"
    subprocess.run(["dpkg-deb", "-Znone", "--build", control.parent, file], capture_output=True, check=True)
    shutil.rmtree(control.parent)


def join(first: Machine, second: Machine) -> None:
    """Both become nodes, behind firewalls that let in port 443 only."""
    for machine in (first, second):
        only_443(machine)
    line = first.run("/opt/kit/boot.sh 2>&1").splitlines()[-1].strip().removeprefix("sudo ")
    second.run(f"cd /opt/kit && {line}")
    wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"} == nodes(second), "both nodes")
