"""The libc calls that boot makes directly, because some Python builds lack them."""

import json
import os
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hwboot import linux

TELL = """
import json, os, signal, sys
told = {"argv": sys.argv[1:], "env": dict(os.environ), "leads": os.getsid(0) == os.getpid(),
        "blocked": len(signal.pthread_sigmask(signal.SIG_BLOCK, ())), "hup": signal.getsignal(signal.SIGHUP) == 0}
os.write(5, json.dumps(told).encode())
"""


@pytest.fixture
def deaf() -> Iterator[None]:
    """This process blocks a signal and ignores another."""
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
    yield
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGUSR1})
    signal.signal(signal.SIGHUP, before)


@pytest.mark.parametrize("start", [linux.start_session, linux.start_session_directly])
@pytest.mark.usefixtures("deaf")
def test_a_program_starts_in_a_new_session(start: Callable[..., int], tmp_path: Path) -> None:
    env = {"LC_CTYPE": "C.UTF-8", "WORD": "Grüße \udcff", "EMPTY": ""}
    with open(tmp_path / "told", "wb") as file:
        argv = [sys.executable, "-c", TELL, "ä", ""]
        pid = start(sys.executable, argv, env, {5: file.fileno()}, {signal.SIGHUP})
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
    report = json.loads((tmp_path / "told").read_bytes())
    assert report == {"argv": ["ä", ""], "env": env, "leads": True, "blocked": 0, "hup": True}


@pytest.mark.parametrize("start", [linux.start_session, linux.start_session_directly])
def test_a_failed_spawn_raises_an_error(start: Callable[..., int], tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError) as missing:
        start(str(tmp_path / "none"), ["none"], {}, {}, ())
    assert missing.value.filename == str(tmp_path / "none")
    with pytest.raises(ValueError, match="null byte"):
        start("/bin/true", ["true", "a\0b"], {}, {}, ())


def test_processes_can_be_signalled_through_pidfds() -> None:
    pid = linux.start_session("/bin/sleep", ["sleep", "1000"], {}, {}, ())
    pidfd = linux.open_process(pid)
    assert pidfd is not None and not os.get_inheritable(pidfd)
    linux.signal_process(pidfd, signal.SIGTERM)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == -signal.SIGTERM
    with pytest.raises(ProcessLookupError):
        linux.signal_process(pidfd, signal.SIGTERM)
    os.close(pidfd)
    with pytest.raises(ProcessLookupError):
        linux.open_process(pid)
