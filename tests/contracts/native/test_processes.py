"""Process data, starting programs, stop requests and notifications."""

import os
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from subprocess import PIPE
from typing import Any

import pytest

from headworks.native import IS_WINDOWS, processes, programs, signals
from headworks.native.notify_sockets import NotifyReceiver, NotifySender
from headworks.native.private_directories import make_private_directory

TIMEOUT_S = 90.0
PRELUDE = "import os, signal, subprocess, sys, time; from headworks.native import programs, signals\n"


@contextmanager
def python(code: str, **options: Any) -> Iterator[programs.ProcessGroup]:
    argv = [sys.executable, "-u", "-c", PRELUDE + code]
    with closing(programs.ProcessGroup(argv, stdout=PIPE, **options)) as group, group.process:
        try:
            yield group
        finally:
            group.kill()


def test_a_process_is_described_until_it_exits() -> None:
    code = "memory = b'x' * 50_000_000\nwhile time.process_time() < 0.1: pass\nprint(); time.sleep(600)"
    with python(code, env=os.environ | {"MARK": "a=b"}) as group:
        group.process.stdout.readline()
        pid = group.process.pid
        status = processes.stat(pid)
        assert status.parent == os.getpid()
        assert 50e6 < status.rss_pages * processes.PAGE_BYTES < 500e6
        assert 0.05 < status.cpu_ticks / processes.TICKS_PER_S < 10
        assert pid in set(processes.all_pids()) & set(processes.children(os.getpid()))
        assert processes.environment(pid)[b"MARK"] == b"a=b"
        assert b"\0-u\0-c\0" in processes.arguments(pid)
        assert processes.is_running(pid, status.start_ticks)
        assert not processes.is_running(pid, status.start_ticks + 1)
        assert not processes.wait_for_exit(pid, 0)
        signals.send(pid, signals.KILL)
        assert processes.wait_for_exit(pid, TIMEOUT_S)
        assert signals.name_of(signals.signal_of_exit(group.process.wait())) == "KILL"


def test_a_missing_process_has_no_data() -> None:
    pid = 2**30
    assert processes.stat(pid) == processes.stat(0) == processes.Stat()
    assert (processes.arguments(pid), processes.environment(pid), processes.children(pid)) == (b"", {}, [])
    with pytest.raises(ProcessLookupError):
        signals.send(pid, signals.CONT)


def test_killing_a_group_includes_orphans() -> None:
    with python("print(subprocess.Popen([sys.executable, '-c', 'import time; time.sleep(600)']).pid)") as group:
        orphan = int(group.process.stdout.readline())
        group.process.wait()
        assert processes.is_running(orphan)
        group.kill()
        assert processes.wait_for_exit(orphan, TIMEOUT_S)


@pytest.mark.parametrize(
    "code",
    [
        "signals.on_stop(lambda: os._exit(7)); print(); time.sleep(600)",
        "signals.deliver_stop_as_sigterm(); signal.signal(15, lambda *_: sys.exit(7)); print(); time.sleep(600)",
        "import asyncio; loop = asyncio.new_event_loop(); signals.on_stop_in_loop(loop, loop.stop)\n"
        "print(); loop.run_forever(); os._exit(7)",
    ],
    ids=["callback", "sigterm", "loop"],
)
def test_a_stop_request_interrupts_a_wait(code: str) -> None:
    with python(code) as group:
        group.process.stdout.readline()
        signals.send(group.process.pid, signals.TERM)
        assert group.process.wait(TIMEOUT_S) == 7


def test_a_replacement_keeps_the_output_and_decides_the_status() -> None:
    with python("programs.replace_process([sys.executable, '-c', 'print(1); exit(5)'], os.environ)") as group:
        assert group.process.stdout.read().strip() == b"1"
        assert group.process.wait() == 5


def test_the_shell_gets_its_line_verbatim() -> None:
    shell = ["cmd", "/c"] if IS_WINDOWS else ["sh", "-c"]
    process = programs.popen([*shell, f'"{sys.executable}" -c "print(1 + 1)" && echo b'], stdout=PIPE)
    assert process.communicate()[0].split() == [b"2", b"b"]


def test_a_script_is_found_in_the_path_and_directory_of_the_child(tmp_path: Path) -> None:
    script = tmp_path / "a b" / ("tool.cmd" if IS_WINDOWS else "tool")
    script.parent.mkdir()
    script.write_text("@echo %1\n" if IS_WINDOWS else '#!/bin/sh\necho "\\"$1\\""\n')
    script.chmod(0o755)
    env = programs.inherited_environment() | {"PATH": str(script.parent)}
    for name in ("tool", "a b/tool"):
        assert script.samefile(programs.find_program(name, str(tmp_path), env["PATH"]))
        assert (
            programs.popen([name, "x & y"], env=env, cwd=tmp_path, stdout=PIPE).communicate()[0].strip() == b'"x & y"'
        )
    assert programs.find_program("tool", str(script.parent), programs.SYSTEM_PATH) == ""


@pytest.mark.parametrize("name", ["short", "long" * 30])
def test_a_notification_reaches_its_receiver(tmp_path: Path, name: str) -> None:
    with closing(NotifyReceiver(str(tmp_path / name))) as receiver:
        sender = NotifySender(receiver.address)
        with sender.socket:
            sender.send(b"READY=1")
        receiver.socket.settimeout(TIMEOUT_S)
        assert receiver.payload(receiver.socket.recv(100)) == b"READY=1"
        if IS_WINDOWS:
            assert receiver.payload(b"wrong token\nREADY=1") == b""


def test_the_unit_api_sends_heartbeats(tmp_path: Path) -> None:
    with closing(NotifyReceiver(str(tmp_path / "notify"))) as receiver:
        receiver.socket.settimeout(TIMEOUT_S)
        with python(
            "from headworks import unit; unit.heartbeat()", env=os.environ | {"NOTIFY_SOCKET": receiver.address}
        ):
            assert receiver.payload(receiver.socket.recv(100)) == b"WATCHDOG=1"


def set_acl(path: Path, entries: str) -> None:
    import win32security as security

    descriptor = security.ConvertStringSecurityDescriptorToSecurityDescriptor(f"D:{entries}", security.SDDL_REVISION_1)
    security.SetFileSecurity(str(path), security.DACL_SECURITY_INFORMATION, descriptor)


def test_a_private_directory_excludes_other_users(tmp_path: Path) -> None:
    directory = tmp_path / "a" / "b"
    if IS_WINDOWS:
        import win32security as security

        directory.mkdir(parents=True)
        owner = security.GetFileSecurity(str(directory), security.OWNER_SECURITY_INFORMATION)
        private = f"(A;OICI;FA;;;{security.ConvertSidToStringSid(owner.GetSecurityDescriptorOwner())})"
        set_acl(directory.parent, private)  # Wine adds the parent's entries even to a protected ACL
        set_acl(directory, f"{private}(A;OICI;FR;;;WD)")
        make_private_directory(directory, 0o700)
        descriptor = security.GetFileSecurity(str(directory), security.DACL_SECURITY_INFORMATION)
        acl = descriptor.GetSecurityDescriptorDacl()
        accounts = {security.ConvertSidToStringSid(acl.GetAce(index)[2]) for index in range(acl.GetAceCount())}
        assert accounts.isdisjoint({"S-1-1-0", "S-1-5-11", "S-1-5-32-545"})  # everyone, authenticated and local users
    else:
        make_private_directory(directory, 0o700)
        assert directory.stat().st_mode & 0o777 == 0o700
