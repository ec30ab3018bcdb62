"""`logs.file` copies the output of a run to a dated file, without changing the run."""

import re

import psutil

from support.cli import site
from support.waiting import wait_for

UNITS = """
services:
  ems:
    command: [sh, ems.sh]
    ready: {log: started}
    logs: {file: "my logs/$(ems)-${run_date}.log"}
tasks:
  merged:
    command: [sh, -c, "echo 1; echo 2 >&2; printf 3; exit 7"]
    stderr: merge
    logs: {file: merged.log}
  blocked:
    command: ["true"]
    logs: {file: ems.sh/log}
"""
SCRIPT = "trap 'echo stopping; exit' TERM; echo warning >&2; echo started; while :; do sleep 1 & wait; done"


def test_output_is_copied_to_a_file():
    with site() as here:
        (here.folder / "ems.sh").write_text(SCRIPT)
        here.up(UNITS)
        assert psutil.Process(here.until("ems", "ready")["pid"]).cmdline() == ["sh", "ems.sh"]
        here.hw("stop", "ems").good()
        (log,) = (here.folder / "my logs").iterdir()
        assert re.fullmatch(r"\$\(ems\)-\d{4}-\d\d-\d\d\.log", log.name)
        assert sorted(log.read_text().split()) == ["started", "stopping", "warning"]
        wait_for(lambda: all(word in here.hw("logs", "ems").out for word in ("started", "stopping", "warning")))

        for _ in range(2):
            assert here.hw("run", "merged").code
        assert (here.folder / "merged.log").read_text() == "1\n2\n3" * 2
        blocked = here.hw("run", "blocked")
        assert blocked.code and "ems.sh" in blocked.out + blocked.err
