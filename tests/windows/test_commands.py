"""Authoring works on Windows, and no command ends in a traceback."""

import json
import shutil
from pathlib import Path

import pytest

from support import command_sweep
from support.tidy import ROOT
from support.waiting import wait_for
from support.wine import PYTHON


def sweep(windows, selection):
    return json.loads(windows.run(PYTHON, "-P", Path(command_sweep.__file__), selection).stdout)


def crashes(results):
    return "\n".join(f"{line}: {output[-600:]}" for line, (_, output) in results.items() if "Traceback" in output)


def test_every_command_works_or_is_refused(windows):
    windows.write("platform.yaml", command_sweep.PLATFORM)
    assert not (failed := crashes(sweep(windows, "all"))), failed
    windows.hw("up", ".", "--wait")
    failed = [f"{line}: {output}" for line, (status, output) in sweep(windows, "succeeding").items() if status != 0]
    assert not failed, "\n".join(failed)
    assert windows.hw("exec", "web", "--", "python", "-c", "exit(7)", check=False).returncode == 7
    results = sweep(windows, "all")
    assert not crashes(results), crashes(results)
    assert results["node ls"][0] == 2 and "WSL" in results["node ls"][1]


def test_the_starter_platform_runs_and_a_file_triggers_a_batch_file(windows):
    windows.hw("init")
    windows.write("inbox/LOT.CSV", "1")
    windows.write("load.bat", '@echo "%HEADWORKS_FILE%"')
    with open(windows.project / "platform.yaml", "a") as file:
        file.write(r"  load: {command: [./load.bat], trigger: {file: {path: 'inbox\*.csv'}}}")
    windows.hw("up", ".", "--wait")
    assert "free=" in windows.hw("run", "disk").stdout
    wait_for(lambda: r"project\inbox\LOT.CSV" in windows.hw("logs", "load").stdout, "the file trigger")


def test_files_for_a_linux_server_are_validated_offline(windows):
    shutil.copytree(ROOT / "examples/webstack", windows.project, dirs_exist_ok=True)
    assert "recipes on Windows" in windows.hw("validate", check=False).stderr
    windows.hw("validate", "--offline")
    windows.hw("validate", "--offline", "shop")


@pytest.mark.parametrize("source", ["Procfile", "ecosystem.config.js", "process-compose.yaml", "supervisord.conf"])
def test_each_format_is_imported(windows, source):
    assert "command:" in windows.hw("import", ROOT / "tests/unit/config/importers/every_key" / source).stdout
