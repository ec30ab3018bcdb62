"""Build commands stream their output line by line, and leave no processes behind."""

import os
import time
from pathlib import Path

import pytest

from headworks.errors import Error, Refused
from headworks.host.releases import build_commands
from headworks.host.releases.build_commands import BuildContext, BuildLog, run_command
from support.processes import alive


@pytest.fixture
def place(tmp_path: Path) -> BuildContext:
    return BuildContext(tmp_path, {"PATH": os.environ["PATH"]}, os.open(tmp_path, os.O_RDONLY))


def test_build_output_is_streamed(place: BuildContext) -> None:
    """The command exits only after its first line was shown."""
    lines: list[str] = []

    def show(line: str) -> None:
        lines.append(line)
        (place.folder / "seen").touch()

    script = "echo one; until [ -e seen ]; do sleep 0.01; done; printf '10 %%\\r20 %%\\r\\n\\377 end' >&2"
    run_command(["sh", "-c", script], place, show)
    assert lines == ["one", "10 %", "20 %", "\ufffd end"]


def test_leftover_build_processes_are_killed(place: BuildContext) -> None:
    lines: list[str] = []
    run_command(["sh", "-c", "sleep 1000 & echo $!"], place, lines.append)
    assert not alive(int(lines[0]))


def test_a_build_command_may_close_its_output(place: BuildContext) -> None:
    run_command(["sh", "-c", "exec >&- 2>&-; sleep 0.3; touch done"], place, lambda line: None)
    assert (place.folder / "done").exists()


@pytest.mark.parametrize(
    ("command", "told"),
    [
        (["sh", "-c", "exit 3"], "exited with status 3"),
        (["sh", "-c", "kill -9 $$"], "was killed by SIGKILL"),
        (["sh", "-c", "kill -35 $$"], "was killed by signal 35"),
        (["no-such-program"], "program `no-such-program` not found"),
        (["/dev/null"], "cannot execute `/dev/null`"),
        (["a\0b"], "cannot execute"),
    ],
)
def test_build_failures_report_their_cause(place: BuildContext, command: list[str], told: str) -> None:
    with pytest.raises(Error) as failed:
        run_command(command, place, lambda line: None)
    assert told in failed.value.message
    assert isinstance(failed.value, Refused) == (not told.startswith(("exited", "was killed")))


def test_a_build_timeout_has_exit_code_124(place: BuildContext) -> None:
    late = BuildContext(place.folder, place.env, place.lock, deadline=time.monotonic() + 0.2)
    with pytest.raises(Error, match="timed out") as failed:
        run_command(["sleep", "1000"], late, lambda line: None)
    assert failed.value.detail["exit_code"] == 124


def test_the_build_log_size_is_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(build_commands, "LOG_BYTES_MAX", 20)
    for text in ("first", "second"):  # `build:`, then `test:`
        log = BuildLog(tmp_path / "1.4.log")
        for number in range(2):
            log.write(f"{text} {number}")
        log.close()
    assert (tmp_path / "1.4.log.1").read_text() == "first 0\nfirst 1\n"
    assert (tmp_path / "1.4.log").read_text() == "second 0\nsecond 1\n"


@pytest.mark.parametrize(
    ("text", "mode", "hint"),
    [("#!/bin/sh\r\n", 0o755, "Windows"), ("#!/bin/sh\n", 0o644, "chmod"), ("true\n", 0o755, "#!/bin/sh")],
)
def test_a_script_that_cannot_start_is_not_called_missing(place: BuildContext, text: str, mode: int, hint: str) -> None:
    (place.folder / "check.sh").write_text(text)
    (place.folder / "check.sh").chmod(mode)
    with pytest.raises(Refused) as failed:
        run_command(["./check.sh"], place, lambda line: None)
    assert hint in failed.value.hint
