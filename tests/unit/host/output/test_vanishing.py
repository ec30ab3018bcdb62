"""`hw` tolerates files that vanish from a running platform's home, without masking other errors."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.cli.context import CliContext
from headworks.cli.progress import print_last_output
from headworks.host.output.files import directory_of, prepare
from headworks.host.output.reader import LogQuery, read_logs
from headworks.host.output.written import is_fully_journaled
from headworks.operations.doctor import CheckedPlatform
from headworks.operations.doctor.homes import secret_modes
from headworks.operations.doctor.processes import strangers
from headworks.operations.support_bundle import _tree
from headworks.streams.log.log import Log
from headworks.streams.log.recovery import damage_search
from support.processes import started


class Listing:
    """A fake result of `os.scandir`."""

    def __init__(self, found: list[os.DirEntry[str]]) -> None:
        self._found = iter(found)

    def __enter__(self) -> Listing:
        return self

    def __exit__(self, *_: object) -> None: ...

    def __iter__(self) -> Iterator[os.DirEntry[str]]:
        return self._found

    def __next__(self) -> os.DirEntry[str]:
        return next(self._found)


def test_a_bundle_tolerates_a_directory_deleted_during_listing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("a", "b", "c"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").touch()
    scandir = os.scandir

    def overtaken(folder: str | Path) -> Any:
        with scandir(folder) as found:
            listed = list(found)
        if Path(folder) == tmp_path:
            (tmp_path / "b/file").unlink()
            (tmp_path / "b").rmdir()
        return Listing(listed)

    monkeypatch.setattr(os, "scandir", overtaken)
    assert [line.rpartition(" ")[2] for line in _tree(tmp_path)] == ["a", "a/file", "c", "c/file"]


def test_a_secret_that_is_being_replaced_hides_no_other(tmp_path: Path) -> None:
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets/.new").symlink_to("gone")  # deleted after the listing
    (tmp_path / "secrets/open").touch(0o644)
    assert [trouble.text.split()[6] for trouble in secret_modes(CheckedPlatform(tmp_path))] == ["open;"]


def test_concurrently_drained_output_causes_no_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    prepare(tmp_path, "main/a#2").stdout.write_text("two\n")
    (directory_of(tmp_path, "main/a") / "stdio/1.0.out").symlink_to("gone")
    assert [line.data for line in read_logs(tmp_path, wanted=LogQuery(unread=True))] == [b"two"]
    assert not is_fully_journaled(tmp_path, "main/a", 0)
    monkeypatch.setattr(Path, "exists", lambda path: True)
    assert not is_fully_journaled(tmp_path, "main/a", 0)


def test_a_readded_unit_has_no_last_output(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Its output from before the removal still exists."""
    prepare(tmp_path, "main/web#1").stdout.write_text("long ago\n")
    instance = {"unit": {"app": "main", "name": "web", "instance": None}, "last": None}
    client: Any = SimpleNamespace(home=tmp_path, unit=lambda _: {"instances": [instance]})
    print_last_output(CliContext(), client, ["main/web"])
    assert capsys.readouterr().err == ""


def test_a_concurrently_deleted_topic_is_not_reported_as_damaged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Log.open(tmp_path) as log:
        log.create("a")
        log.create("b")
        (tmp_path / "metadata/gone.json").symlink_to("nowhere")
        load = damage_search.load

        def overtaken(folder: Path) -> Any:
            loaded = load(folder)
            log.delete("a")
            return loaded

        monkeypatch.setattr(damage_search, "load", overtaken)
        assert damage_search.check_topics(tmp_path, lambda: False).damaged == []


def test_processes_that_start_or_exit_during_the_check_are_not_strays(tmp_path: Path) -> None:
    marks = {"HEADWORKS_HOME": str(tmp_path)}
    with started(["sleep", "1000"], env={**marks, "HEADWORKS_RUN": "main/early#1"}) as early:
        late: list[subprocess.Popen[bytes]] = []

        class Busy(CheckedPlatform):
            @property
            def runs(self) -> dict[str, Any]:
                early.kill()
                early.wait()
                late.append(subprocess.Popen(["sleep", "1000"], env={**marks, "HEADWORKS_RUN": "main/late#1"}))
                return {"runs": []}

        try:
            assert list(strangers(Busy(tmp_path))) == []
        finally:
            for process in late:
                process.kill()
                process.wait()
