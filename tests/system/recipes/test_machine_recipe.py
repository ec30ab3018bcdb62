"""`use: machine` and `hw machine` with the real pyinfra, on files in a temporary directory."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.exit_codes import Exit
from support.cli import HW, Site, site
from support.waiting import wait_for

needs_root = pytest.mark.skipif(os.getuid() != 0, reason="needs root to become another user")


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as here:
        yield here


def describe(here: Site, operations: str = "files.directory(name='Spool directory', path=TARGET)") -> Path:
    file = here.folder / "machine/deploy.py"
    file.parent.mkdir(mode=0o755)
    file.write_text(f"from pyinfra.operations import files, server\nTARGET = '{here.root}/spool'\n{operations}\n")
    return file


def test_drift_raises_an_alert_until_it_is_repaired(here: Site) -> None:
    file = describe(here)
    here.write("tasks:\n  machine: {use: machine, nice: 0}\n")
    here.hw("up", "-d").good()
    wait_for(lambda: "machine" in here.hw("alert", "ls", "--json").out, "an alert")
    explanation = here.hw("why", "machine").out
    assert "drift: Spool directory" in explanation and f"sudo hw machine repair {file}" in explanation
    assert here.hw("status").code == Exit.UNMET and not (here.root / "spool").exists()

    assert here.hw("machine", "repair", str(file), "--json").good().json["drift"] == []
    assert (here.root / "spool").is_dir()
    assert "no drift in 1 operation" in here.hw("run", "machine").good().out
    wait_for(lambda: here.hw("status").code == 0, "a healthy status")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("verb", "operations", "message"),
    [
        ("check", "misspelled()", "NameError"),
        ("check", "print('{')", "defines no operations"),
        ("repair", "server.shell('false')", "cannot apply"),
        ("repair", "server.shell('true')", "persists after the repair"),
    ],
)
def test_an_incomplete_result_is_a_failure(here: Site, verb: str, operations: str, message: str) -> None:
    result = here.hw("machine", verb, str(describe(here, operations)))
    assert result.code and message in result.err and "no drift" not in result.out


@pytest.mark.slow
@pytest.mark.parametrize(
    ("operation", "unreadable"),
    [
        ("files.file(TARGET + '/job', present=False)", "spool"),
        ("files.line(TARGET + '/job', 'x', present=False)", "spool/job"),
    ],
)
def test_an_unreadable_file_does_not_count_as_absent(here: Site, operation: str, unreadable: str) -> None:
    (here.root / "spool").mkdir()
    (here.root / "spool/job").write_text("x\n")
    (here.root / unreadable).chmod(0)
    restricted = (
        ["setpriv", "--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"] if os.getuid() == 0 else []
    )
    command = [*restricted, HW, "machine", "check", describe(here, operation)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    (here.root / unreadable).chmod(0o700)
    assert result.returncode == Exit.DENIED and f"permission denied for {here.root}/spool/job" in result.stderr


@needs_root
def test_root_refuses_files_that_another_user_can_modify(here: Site) -> None:
    file = describe(here)
    (config := file.with_name("config.py")).touch()

    def assert_refused(reason: str) -> None:
        for verb in ("check", "repair"):
            result = here.hw("machine", verb, str(file))
            assert result.code and reason in result.err and not (here.root / "spool").exists()

    for path in (file, config, file.parent, here.folder):
        shutil.chown(path, "nobody")
        assert_refused(f"{path} belongs to another user")
        shutil.chown(path, "root")
    file.parent.chmod(0o1777)
    assert_refused("is writable by other users")
    file.parent.chmod(0o755)
    (link := file.with_name("group_data")).symlink_to(here.root)
    assert_refused("is a symbolic link")
    link.unlink()
    shutil.chown(config, "nobody")
    assert here.hw("machine", "check", str(file), "--trust", "nobody", "--json").json["drift"] == ["Spool directory"]
