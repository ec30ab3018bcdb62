"""The second example: a shell script, a Python service and a C program that communicate only through topics."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from support.cli import Site, site
from support.station import FOLDER
from support.waiting import wait_for

CHAIN = FOLDER.parent / "chain"
HEADERS = ("/usr/include/librdkafka/rdkafka.h", "/usr/include/json-c/json.h")


def parcels(here: Site) -> list[int]:
    """The numbers on the labels, in order."""
    text = here.hw("topic", "tail", "labels", "--raw", "--from", "earliest").good().out
    return [int(line.split()[0]) for line in text.splitlines()]


@pytest.mark.skipif(
    shutil.which("cc") is None or not all(Path(name).exists() for name in HEADERS),
    reason="needs a C compiler and librdkafka",
)
def test_the_chain_delivers_each_parcel_whichever_process_is_killed() -> None:
    with site() as here:
        here.hw("up", str(CHAIN), "--wait").good()
        wait_for(lambda: parcels(here), "the first label", timeout_s=120)
        for name in ("scan", "price", "label"):
            old = here.units()[name]["pid"]
            os.kill(old, signal.SIGKILL)
            wait_for(lambda name=name, old=old: here.units()[name]["pid"] not in (old, None), f"{name} to come back")
        here.hw("topic", "produce", "scans", '{"parcel": 1, "city": "Oslo", "grams": 90}').good()
        wait_for(lambda: 1 in parcels(here), "the label of our own parcel", timeout_s=120)

        scans = here.hw("topic", "tail", "scans", "--raw", "--from", "earliest").good().out.count("\n")
        wait_for(lambda: len(set(parcels(here))) >= scans, "a label for each scan", timeout_s=120)


def test_the_readme_lists_the_prerequisites_of_the_example() -> None:
    """The same packages as these tests install."""
    packages = (CHAIN / "README.md").read_text().partition("apt install ")[2].split("\n")[0].split()
    listed = (FOLDER.parents[1] / "tests" / "debian-packages.txt").read_text()
    assert packages and all(f"\n{package} " in listed for package in packages)
    source = (CHAIN / "label.c").read_text()
    assert subprocess.run(["sh", "-n", CHAIN / "scan.sh"], check=False).returncode == 0 and "#include" in source
