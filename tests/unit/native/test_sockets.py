"""Unix sockets, also below a path that is longer than a socket's address."""

import os
import stat
from pathlib import Path

import pytest

from headworks.foundation.addresses import is_loopback
from headworks.native.connections import connect, listen


@pytest.mark.parametrize("folder", ["short", "long/" + 200 * "x"])
def test_a_listener_is_reached_and_replaces_a_file_of_a_dead_process(tmp_path: Path, folder: str) -> None:
    path = tmp_path / folder / "sock"
    path.parent.mkdir(parents=True)
    listen(str(path)).close()
    with pytest.raises(ConnectionRefusedError):
        connect(str(path), 1.0)
    with listen(str(path), 0o640) as listener, connect(str(path), 1.0) as client:
        accepted, _ = listener.accept()
        with accepted:
            client.sendall(b"here")
            assert accepted.recv(10) == b"here"
    assert stat.S_IMODE(path.stat().st_mode) == 0o640
    assert os.listdir(path.parent) == ["sock"]


def test_a_missing_socket_is_an_os_error(tmp_path: Path) -> None:
    before = len(os.listdir("/proc/self/fd"))
    with pytest.raises(FileNotFoundError):
        connect(str(tmp_path / (200 * "x") / "sock"), 1.0)
    assert len(os.listdir("/proc/self/fd")) == before


def test_a_host_name_with_a_loopback_prefix_is_not_loopback() -> None:
    assert all(map(is_loopback, ["localhost", "127.0.0.2", "::1"]))
    assert not any(map(is_loopback, ["127.example.com", "10.0.0.1", "::", ""]))
