"""Programs that write and read numbered records on real nodes, and their output."""

import json
from pathlib import Path

from support.cli import Site

WRITER = """
import os, sys, time
from headworks.unit import topics
number = 0
while not os.path.exists("enough"):
    number += 1
    topics.write(sys.argv[1], number)
    with open("acknowledged", "a") as file:
        print(number, file=file)
    time.sleep(0.02)
open("done", "w").close()
time.sleep(86400)
"""
COUNTER = """
version: 2
app: count
release: "1.0"
topics: {{numbers: {topic}}}
tasks:
  counter:
    command: [sh, -c, 'sed "s|^|$HEADWORKS_HOME |" $HEADWORKS_RECORDS >> {file}']
    node: {node}
    trigger: {{data: {{topic: numbers, mode: batch, count: 500, within: 200ms}}}}
"""


def values(machine: Site, topic: str) -> list[str]:
    """All values of a topic, read from this node."""
    return machine.hw("topic", "tail", topic, "--from", "earliest", "--raw").good().out.split()


def lines(file: Path) -> list[str]:
    """The complete lines of a file that a program may be writing."""
    return file.read_text().split("\n")[:-1] if file.exists() else []


def given(file: Path) -> list[str]:
    """The values of the records that runs have appended to this file."""
    return [str(json.loads(line[line.index("{") :])["value"]) for line in lines(file)]


def deploy_counter(machine: Site, node: str = "any", topic: str = "{}") -> Path:
    """An app whose task may move. It appends its home and each record of `numbers` to the file that is returned."""
    folder, file = machine.root / "count", machine.root / "counted"
    folder.mkdir()
    (folder / "app.yaml").write_text(COUNTER.format(file=file, node=node, topic=topic))
    machine.hw("deploy", str(folder)).good()
    return file


def is_reading(machine: Site, group: str) -> bool:
    """Whether a trigger has started reading, after which it misses no record."""
    return group in machine.hw("topic", "lag", "--over", "0", "--json").good().out
