"""Builds of the release artifacts, and a numbered load that reveals lost records."""

import json
import platform
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from artifacts.deb import ARCHITECTURES
from support.debian_machines import Machine
from support.debian_programs import fetched
from support.tidy import ROOT
from support.waiting import wait_for
from support.wheels import locked_wheels

DEBIAN_PYTHON = "/usr/bin/python3.11"
LAST_ON_DEBIAN_PYTHON = "9fc39e59"  # 0.6.0
PLATFORM = """
version: 2
platform: headworks
topics: {numbers: {}, copies: {}}
services:
  counter: {command: [python, counter.py, "${data_dir}"], data: true}
stages:
  copy: {from: numbers, sql: select n from records, to: copies}
"""
COUNTER = """
import pathlib, signal, sys, time
from headworks.unit import topics

stopping = []
signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))
saved = pathlib.Path(sys.argv[1], "next")
number = int(saved.read_text()) if saved.exists() else 0
print("counting from", number, flush=True)
while not stopping:
    topics.write("numbers", {"n": number})
    number += 1
    time.sleep(0.005)
saved.write_text(str(number))
"""
APP = """
app: {name}
build:
  - [{python}, -m, venv, --without-pip, .venv]
  - [sh, -c, "cd .venv/lib/*/site-packages && touch own_package.py"]
tasks:
  write: {{command: [.venv/bin/python, write.py]}}
topics: {{written: {{}}}}
"""
WRITER = "from headworks.unit import topics\nimport own_package\ntopics.write('written', {'n': 1})\n"


class Build(NamedTuple):
    directory: Path
    version: str

    @property
    def bundle(self) -> Path:
        return self.directory / f"headworks-{self.version}-linux-{platform.machine()}.run"

    @property
    def package(self) -> Path:
        return self.directory / f"headworks_{self.version}_{ARCHITECTURES[platform.machine()]}.deb"


def released_kit(commit: str, cache: Path) -> Path:
    """The setup files of a release for Debian's Python. They have the dependencies of the last release for it."""
    kit = cache / commit
    if not (kit / "debs").exists():
        kit.mkdir(exist_ok=True)
        for files in (commit, f"{LAST_ON_DEBIAN_PYTHON} constraints.txt"):
            subprocess.run(["sh", "-ec", f"git -C {ROOT} archive {files} | tar -x"], cwd=kit, check=True)
        locked_wheels(kit / "wheels", [str(kit)], DEBIAN_PYTHON, kit)
        shutil.copytree(fetched("nginx", "nginx-common", "libnginx-mod-stream"), kit / "debs")
    return kit


def upload(machine: Machine, file: Path) -> str:
    shutil.copy(file, machine.root / "srv")
    return f"/srv/{file.name}"


def write_load(directory: Path) -> None:
    directory.mkdir(exist_ok=True)
    (directory / "platform.yaml").write_text(PLATFORM)
    (directory / "counter.py").write_text(COUNTER)


def write_app(directory: Path, python: str) -> None:
    """An app whose task `write` needs topics, and a package of its own virtual environment."""
    directory.mkdir()
    (directory / "app.yaml").write_text(APP.format(name=directory.name, python=python))
    (directory / "write.py").write_text(WRITER)


def check_load(run: Callable[[str], str], step: str) -> None:
    """Records still pass through the stage, and none is lost or repeated."""

    def numbers(topic: str) -> list[int]:
        lines = run(f"hw topic tail {topic} --from earliest --raw").splitlines()
        return [json.loads(line)["n"] for line in lines if line.startswith("{")]

    sent = len(wait_for(lambda: numbers("numbers"), "the first record"))
    wait_for(lambda: len(numbers("copies")) > sent + 100, "further records")
    copies = numbers("copies")
    assert copies == list(range(len(copies)))
    print(f"{step}: {len(copies)} records, none lost or repeated")


def pids(run: Callable[[str], str]) -> list[str]:
    """The pids of boot and the counter."""
    return [run(f"pgrep -of '{pattern}'") for pattern in ("[/]hwboot /", "[c]ounter.py")]
