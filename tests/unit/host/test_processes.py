"""A process is identified by more than its pid, whatever characters its name contains."""

import os
import shutil
import subprocess
from pathlib import Path

from headworks.host.processes import is_running, pid_file_content, running_pid, stat
from headworks.native.clocks import boot_id


def test_a_process_name_that_resembles_stat_fields_is_parsed(tmp_path: Path) -> None:
    program = tmp_path / "a) Z 1 (b"
    shutil.copy("/bin/sleep", program)
    with subprocess.Popen([program, "100"]) as child:
        try:
            process_stat = stat(child.pid)
            assert process_stat.parent == os.getpid() and process_stat.session == os.getsid(0)
            assert is_running(child.pid) and is_running(child.pid, process_stat.start_ticks)
            assert not is_running(child.pid, process_stat.start_ticks + 1)
        finally:
            child.kill()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert stat(child.pid).state == "Z" and not is_running(child.pid)
    assert stat(child.pid).state == "X" and not is_running(child.pid)


def test_a_pid_file_identifies_one_process_permanently(tmp_path: Path) -> None:
    file, pid = tmp_path / "pid", os.getpid()
    assert running_pid(file) is None
    start = stat(pid).start_ticks
    for text, found in {
        pid_file_content(pid).decode(): pid,
        f"{pid} {start + 1} {boot_id()}\n": None,
        f"{pid} {start} another-start-of-the-machine\n": None,
        "nonsense": None,
    }.items():
        file.write_text(text)
        assert running_pid(file) == found
