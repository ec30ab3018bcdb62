"""An edge node may only write its target. It delivers again after a restore, and still cannot read."""

import shutil
from pathlib import Path

import pytest

from support.cli import Site
from support.edge_nodes import deploy
from support.machines import machines, power_off
from support.node_topics import values
from support.waiting import wait_for

# The uplink has a receipt only while it is busy, so the sensor never pauses for long.
SENSOR = """
import os, sys, time
from headworks.unit import topics
while not os.path.exists(sys.argv[1]):
    topics.write("raw", time.time_ns())
    time.sleep(0.2)
topics.write("raw", 0)
time.sleep(86400)
"""
FIELD = """
topics: {{raw: {{}}, buffer: {{}}}}
services:
  sensor: {{command: [python, {root}/sensor.py, {root}/enough], ready: spawned, node: box}}
stages:
  collect: {{from: raw, to: buffer, node: box}}
  uplink: {{from: buffer, to: "shared:readings", node: box}}
"""


def wait_for_deliveries(server: Site, count: int = 5) -> None:
    before = len(wait_for(lambda: values(server, "readings"), "the first delivery"))
    wait_for(lambda: len(values(server, "readings")) > before + count, "more deliveries")


def special_files(directory: str, names: list[str]) -> list[str]:
    return [name for name in names if Path(directory, name).is_socket() or Path(directory, name).is_fifo()]


def restore_and_deliver(server: Site, box: Site, copy: str) -> None:
    (box.root / "sensor.py").write_text(SENSOR)
    deploy(server, "field", FIELD.format(root=box.root)).good()
    wait_for_deliveries(server)
    saved = box.root / "saved"
    if copy == "backup":
        box.hw("backup", str(saved)).good()
    else:
        power_off(box)
        shutil.copytree(box.home, saved, symlinks=True, ignore=special_files)
        box.hw("up", "-d").good()
    wait_for_deliveries(server)
    box.hw("down").good()
    if copy == "backup":
        box.hw("restore", str(saved), "--replace").good()
    else:
        shutil.rmtree(box.home)
        saved.rename(box.home)
    box.hw("up", "-d").good()
    wait_for_deliveries(server)
    (box.root / "enough").touch()
    wait_for(lambda: values(server, "readings")[-1] == "0", "the last record")
    delivered, buffered = values(server, "readings"), values(box, "buffer")
    assert set(values(box, "raw")) <= set(delivered)
    wait_for(lambda: "may repeat up to" in " ".join(box.hw("status").out.split()), "the report of duplicates")

    box.hw("stage", "replay", "field/uplink", "--yes").good()
    wait_for(lambda: values(server, "readings") == delivered + buffered, "the replay")
    refused = box.hw("topic", "tail", "shared:readings", "--from", "earliest")
    assert refused.code and "cannot read readings-0" in refused.err and not refused.out


@pytest.mark.parametrize("copy", ["backup", pytest.param("image", marks=pytest.mark.slow)])
def test_a_restored_edge_node_delivers_again(copy: str) -> None:
    with machines("server", "box", edges=["box"]) as (server, box):
        restore_and_deliver(server, box, copy)
