"""SSH addresses, the choice between local and remote, and the frame format."""

import io
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from headworks.cli.remote.address import is_local, parse_address, split_home
from headworks.cli.remote.client import run_remotely
from headworks.cli.remote.protocol import WINDOW_FRAMES, FrameLink
from headworks.errors import Refused
from support.waiting import TIMEOUT_S

MESSAGE = b'\0\0\0\0\0\0\0\0\x0b{"exit": 3}'
OUTPUT = b"\1\0\0\0\1\0\0\0\2hi"
SILENT_SERVER = """
import sys
from headworks.cli.remote import protocol

protocol.write_fully(1, b"%s%d\\n" % (protocol.GREETING, protocol.VERSION))
link = protocol.FrameLink(sys.stdin.buffer, 1)
if {"signal": "SIGINT"} in link.messages():
    link.send_message(exit=42)
"""
INTERRUPTED_CLIENT = """
import signal, sys, threading, time
from headworks.cli.remote import client, protocol

def interrupt():
    while sys._current_frames()[threading.main_thread().ident].f_code is not protocol.FrameLink.messages.__code__:
        time.sleep(0.01)
    signal.pthread_kill(threading.get_ident(), signal.SIGINT)

signal.signal(signal.SIGINT, signal.default_int_handler)
protocol.in_thread(interrupt)
sys.exit(client.run_remotely("ssh://plant", ["logs", "-f"]))
"""


def test_ssh_addresses_are_parsed() -> None:
    assert parse_address("ssh://plant/") == ("plant", "", "", "")
    assert parse_address("ssh://ann@[::1]:2222/var/lib/hw?hw=sudo hw") == ("ann@::1", "2222", "/var/lib/hw", "sudo hw")
    assert [parse_address(f"ssh://h/{home}").home for home in ("name", "~/a/b")] == ["name", "~/a/b"]


@pytest.mark.parametrize("rest", ["", "-oProxyCommand=id", "-l@h", "a:pw@h", "h:0", "h:70000", "h;id", "h?x=1"])
def test_invalid_ssh_addresses_are_refused(rest: str) -> None:
    with pytest.raises(Refused):
        parse_address(f"ssh://{rest}")


@pytest.mark.parametrize("rest", ["ps", "exec web -- tool --home x --help", "service exec db psql -h y --home x"])
def test_the_options_of_other_programs_are_passed_on(rest: str) -> None:
    assert split_home(["--home", "a", "--home=b", *rest.split()]) == ("b", rest.split())
    assert not is_local(rest.split())


def test_frames_are_demultiplexed_into_messages_and_channels() -> None:
    link = FrameLink(io.BytesIO(OUTPUT + b"\3\0\0\0\1\0\0\0\0" + MESSAGE + MESSAGE[:-1]), -1)
    assert list(link.messages()) == [{"exit": 3}]
    assert [link.channels[1].read() for _ in range(2)] == [b"hi", b""]


@pytest.mark.parametrize("frames", [OUTPUT * (WINDOW_FRAMES + 1), b"\xff" * 9, b"\0" * 8 + b"\1" + b"7"])
def test_a_protocol_violation_closes_the_connection(frames: bytes) -> None:
    assert not list(FrameLink(io.BytesIO(frames + MESSAGE), -1).messages())


@pytest.mark.parametrize(
    ("script", "expected"), [("kill -9 $$", "interrupted"), ("exit 137", "interrupted"), ("exit 127", "PATH")]
)
def test_an_early_exit_of_ssh_is_explained(
    script: str, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("HEADWORKS_SSH", f"sh -c '{script}' ssh")
    assert run_remotely("ssh://plant", ["ps"]) == 69
    assert expected in capsys.readouterr().err


def test_a_signal_is_forwarded_even_if_it_does_not_interrupt_the_main_thread(tmp_path: Path) -> None:
    """A signal to another thread has the same effect as one that arrives just before the main thread blocks."""
    env = {"HOME": str(tmp_path), "HEADWORKS_SSH": shlex.join([sys.executable, "-c", SILENT_SERVER])}
    client = subprocess.run([sys.executable, "-c", INTERRUPTED_CLIENT], env=env, timeout=TIMEOUT_S, check=False)
    assert client.returncode == 42
