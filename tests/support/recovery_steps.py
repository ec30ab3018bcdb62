"""The commands that the manual gives for recovering from a lost first node."""

import re
from collections.abc import Callable

from support.docs import ROOT, blocks


def follow_manual(procedure: str, run: Callable[[str, str], str]) -> None:
    """Call `run(machine, command)` for each line of the block marked `recovery=PROCEDURE`; it returns the output.

    The only substitution is `TOKEN`, which stands for the most recently printed join token.
    """
    page = ROOT / "docs/clusters/high-availability.md"
    (block,) = (block for block in blocks(page) if block.word("recovery") == procedure)
    token = ""
    for line in block.text.splitlines():
        step = re.fullmatch(r"(.+?) +# on ([\w-]+).*", line)
        assert step is not None, f"this step does not name its machine: {line}"
        if printed := re.search(r"^hw node join (\S+)$", run(step[2], step[1].replace("TOKEN", token)), re.MULTILINE):
            token = printed[1]
