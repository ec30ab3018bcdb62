"""Boot's status, translated into the API's format while the system process is down."""

import json
import os
import socket
import threading
from pathlib import Path

from headworks.client import Client
from headworks.client.offline import entry_of
from headworks.home import Layout
from headworks.host.processes import pid_file_content
from support.waiting import TIMEOUT_S


def test_a_run_with_an_unrecorded_start_is_handled_offline() -> None:
    """On a full disk boot has no start time, which must not appear as an uptime since 1970."""
    ended = {"code": None, "signal": 15, "oom": False, "known": True}
    entry = entry_of({"run": "main/web.2#7", "state": "ended", "started_at": 0.0, "ended": ended})
    assert (entry["name"], entry["instance"], entry["started_at"]) == ("web", 2, None)
    assert entry["exit"] == {"code": None, "signal": "TERM", "oom": False, "known": True}


def listen(path: Path) -> socket.socket:
    path.parent.mkdir(parents=True, exist_ok=True)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    listener.listen()
    listener.settimeout(TIMEOUT_S)
    return listener


def test_a_list_of_units_waits_for_a_system_process_that_is_being_started(short_path: Path) -> None:
    """Right after `systemctl start`, `hw ps` must not fall back to stale files."""

    def boot() -> None:
        with listen(short_path / Layout.BOOT_SOCKET) as ours:
            asked.set()
            client, _ = ours.accept()
            with client:
                id = json.loads(client.recv(4096))["id"]
                client.sendall(json.dumps({"id": id, "ok": True, "system": {"state": "starting"}}).encode() + b"\n")
        with listen(short_path / Layout.SYSTEM_SOCKET) as ours:
            client, _ = ours.accept()
            with client:
                client.recv(4096)
                client.sendall(b'HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{"units":[]}')

    asked = threading.Event()
    (short_path / Layout.RUNTIME / "boot").mkdir(parents=True)
    (short_path / Layout.RUNTIME / "boot/pid").write_bytes(pid_file_content(os.getpid()))
    thread = threading.Thread(target=boot)
    thread.start()
    assert asked.wait(TIMEOUT_S)
    assert Client(short_path).units() == {"units": []}
    thread.join()


def test_a_platform_with_a_busy_boot_and_no_units_counts_as_running(short_path: Path) -> None:
    """Boot is still busy just after `hw hold --all` has stopped the last of 10,000 services."""
    (short_path / Layout.UNITS / "main/web/0").mkdir(parents=True)
    (short_path / Layout.RUNTIME / "boot").mkdir()
    pid_file = short_path / Layout.RUNTIME / "boot/pid"
    pid_file.write_bytes(pid_file_content(os.getpid()))
    answer = Client(short_path).units()
    assert "neither the system process nor the boot process is responding" in answer["stale"]
    assert [(entry["name"], entry["found"]) for entry in answer["units"]] == [("web", "inactive")]
    pid_file.unlink()
    assert Client(short_path).units_or_none() is None
