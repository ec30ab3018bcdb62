"""Deleting the output files of a running unit is a fault."""

import shutil
from pathlib import Path

from headworks.host.output.files import directory_of, prepare
from headworks.model.state import Instance, Run, State
from headworks.system.health.sources.deleted_output import DeletedOutput

WEB = "main/web"


def start_run(home: Path, number: int) -> State:
    run = Run(f"{WEB}#{number}", number, "", "", 1, 0.0, pid=100)
    prepare(home, run.id)
    return State(instances={WEB: Instance(WEB, WEB, run=run)})


def test_deleted_output_is_a_fault_until_the_next_run(tmp_path: Path) -> None:
    source = DeletedOutput(tmp_path, 0)
    state = start_run(tmp_path, 1)
    assert not source.examine(state, 60)
    shutil.rmtree(directory_of(tmp_path, WEB))
    for steady in (120, 121):
        assert [fault.command for fault in source.examine(state, steady)] == ["hw restart web"]
    assert not source.examine(start_run(tmp_path, 2), 122)
