"""After an update of Headworks, the processes of the platform that run the old code are found and replaced."""

import os
import threading
from pathlib import Path

import pytest

from headworks.home import Layout
from headworks.host import boot_process
from headworks.streams.address import bootstrap_of
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END
from headworks.streams.log.record_batch import Record
from support.cli import SLEEPER, Site, site, troubles
from support.waiting import wait_for


def _of_an_older_version(folder: Path) -> None:
    """As if its process had been started before an update, some time ago."""
    code, _, owner = wait_for((folder / "code").read_text).partition(" ")
    (folder / "code").write_text(f"{'0' * len(code)} {owner}")
    os.utime(folder / "pid", (1.0, 1.0))


def _broker(here: Site) -> int:
    return int((here.home / "runtime/broker/pid").read_text().split()[0])


def test_an_older_broker_is_replaced_and_no_record_is_lost() -> None:
    with site() as here:
        here.up(SLEEPER + "topics: {levels: {}}")
        here.hw("topic", "produce", "levels", "first").good()
        before, over, written = _broker(here), threading.Event(), [1]
        here.hw("debug", "system", "restart").good()
        assert _broker(here) == before, "the same code: it serves on"

        def write() -> None:
            with EmbeddedClient(bootstrap_of(str(here.home), "embedded")) as cluster:
                writer = cluster.producer()
                while not over.is_set():
                    writer.append("levels", [Record(b"", b"x")], 0)
                    written[0] += 1

        thread = threading.Thread(target=write)
        thread.start()
        try:
            wait_for(lambda: written[0] > 10, "records")
            _of_an_older_version(here.home / "runtime/broker")
            here.hw("debug", "system", "restart").good()
            wait_for(lambda: _broker(here) != before, "another broker")
            reached = written[0]
            wait_for(lambda: written[0] > reached + 10, "records in the new broker")
        finally:
            over.set()
            thread.join()
        with EmbeddedClient(bootstrap_of(str(here.home), "embedded")) as cluster:
            assert cluster.offsets([("levels", 0)], END) == {("levels", 0): written[0]}


@pytest.mark.slow
def test_doctor_checks_older_code() -> None:
    """Covers the code of the system process."""
    with site() as here:
        here.up(SLEEPER)
        folder = here.home / "runtime/system"
        assert troubles(here, "older-code") == []
        _of_an_older_version(folder)
        assert troubles(here, "older-code") == ["the system process runs older code than this `hw`"]
        for words in (("status",), ("up", "-d")):
            done = here.hw(*words).good()
            assert "run `hw self-update --installed`" in done.out + done.err
        system, unit = here.pid("system"), here.units()["sleeper"]["pid"]
        assert (
            "keep running" in here.hw("self-update", "--installed", "--plan").good().out
            and here.pid("system") == system
        )
        argv, boot_code = boot_process.system_argv(here.home), here.home / Layout.BOOT_CODE
        boot_process.start_system_with(here.home, [str(here.root / "removed/bin/python"), *argv[1:]])
        boot_code.unlink()
        boot_code.symlink_to("hwboot-older")
        assert "; units kept running" in here.hw("self-update", "--installed").good().out
        assert (boot_code / "__main__.py").exists(), "the next boot process is of this version"
        assert here.pid("system") != system and here.units()["sleeper"]["pid"] == unit
        os.utime(wait_for(lambda: (folder / "code").exists() and folder / "pid"), (1.0, 1.0))
        wait_for(lambda: troubles(here, "older-code") == [], "the note of the new process")
        assert "older code" not in here.hw("status").out
