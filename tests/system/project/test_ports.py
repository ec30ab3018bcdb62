"""Parallel tests never get the same port, whether for a program or for a home's broker."""

import re
import subprocess
import sys
from pathlib import Path

from headworks.streams.address import first_port
from support.docs import PAGES, blocks
from support.ports import FIRST, OF_DOCS, own_folder
from support.processes import started
from support.tidy import ROOT

ASKS = """
import itertools, sys
from support import ports
ports._asked = itertools.count()  # every process begins at the same port
print(*(ports.free_port() for _ in range(100)), flush=True)
sys.stdin.read()
"""
TAKES = "import sys; from support import ports; print(ports._reserve(int(sys.argv[1])))"


def test_concurrent_processes_get_different_ports() -> None:
    reported: list[str] = []
    options = {"cwd": ROOT / "tests", "stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with (
        started([sys.executable, "-c", ASKS], **options) as first,
        started([sys.executable, "-c", ASKS], **options) as two,
    ):
        for process in (first, two):
            assert process.stdout
            reported += str(process.stdout.readline()).split()
    assert len(reported) == len(set(reported)) == 200


def test_the_port_of_a_brokers_home_is_given_to_no_other_process() -> None:
    folder = own_folder("home")
    try:
        command = [sys.executable, "-c", TAKES, str(first_port(Path(folder, "home")))]
        done = subprocess.run(command, cwd=ROOT / "tests", capture_output=True, text=True, check=True)
        assert done.stdout == "False\n"
    finally:
        folder.rmdir()


def test_the_ports_of_the_manual_are_given_to_no_test() -> None:
    """The manual's examples run in parallel with other tests."""
    followed = [
        block.text for page in PAGES for block in blocks(page) if block.runs or block.file or block.word("append")
    ]
    named = {int(port) for port in re.findall(r"(?:127\.0\.0\.1|localhost):(\d+)", "".join(followed))}
    assert {port for port in named if port >= FIRST} == set(OF_DOCS)
    asks = ASKS.replace("count()", f"count({min(OF_DOCS) - FIRST})")
    done = subprocess.run(
        [sys.executable, "-c", asks], cwd=ROOT / "tests", input="", capture_output=True, text=True, check=True
    )
    assert not named & set(map(int, done.stdout.split()))
