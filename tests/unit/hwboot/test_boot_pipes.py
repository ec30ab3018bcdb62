"""Boot's messages to the collector when a run ends."""

import os
import socket
from pathlib import Path
from types import SimpleNamespace

from hwboot.loop import Loop
from hwboot.pipes import Pipes


def test_boot_asks_once_for_the_last_lines_of_an_ended_run(tmp_path: Path) -> None:
    pipes = Pipes(str(tmp_path), Loop(), 0, 1000)
    path = f"{pipes.folder}/a1.out"
    os.mkfifo(path)
    run = SimpleNamespace(name="main/web.1#1", spec={"pipes": {"stdout": path, "stderr": path}})
    ours, collector = socket.socketpair()
    with ours, collector, open(path, "r+b", buffering=0) as fifo:
        ours.setblocking(False)
        collector.setblocking(False)
        pipes.collector._socket, pipes.collector._started_at = ours, 1.0
        fifo.write(b"last words\n")
        assert not pipes.taken(run)
        assert not pipes.taken(run)
        assert collector.recv(100) == b"ended a1\n"
        fifo.read(100)
        assert pipes.taken(run)
