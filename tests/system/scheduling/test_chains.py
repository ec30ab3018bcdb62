"""A chain of tasks that `hw down` interrupts continues with the next `hw up`."""

from support.cli import site
from support.waiting import wait_for

CHAIN = """
tasks:
  extract: {command: [sh, -c, echo extracted]}
  load:
    command: [sh, -c, 'echo begun >> diary; until [ -e go ]; do sleep 0.05; done; echo loaded >> diary']
    retries: 2
    trigger: {after: {extract: succeeded}}
  report: {command: [sh, -c, 'echo reported >> diary'], trigger: {after: {load: succeeded}}}
"""


def test_a_task_chain_resumes_after_downtime() -> None:
    with site() as here:
        here.write(CHAIN)
        diary = here.folder / "diary"
        here.hw("up", ".", "-d").good()
        here.hw("run", "extract").good()
        wait_for(lambda: diary.read_text() == "begun\n", "the chain to be in its middle")
        here.hw("down").good()
        (here.folder / "go").touch()
        here.hw("up", "-d").good()
        wait_for(lambda: "reported" in diary.read_text(), "the end of the chain")
        assert diary.read_text().split() == ["begun", "begun", "loaded", "reported"]
