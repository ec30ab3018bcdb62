"""Runs mypy and ruff."""

import subprocess
import sys
from pathlib import Path

import pytest

from support.debian_programs import unpacked
from support.tidy import ROOT

LINES_MAX = 80


def run(*command: str, cwd: Path = ROOT) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-m", *command], cwd=cwd, capture_output=True, text=True, check=False)


def must_pass(done: subprocess.CompletedProcess[str]) -> None:
    if done.returncode:
        lines = (done.stdout + done.stderr).splitlines()
        pytest.fail("\n".join([*lines[:LINES_MAX], *lines[LINES_MAX:][-1:]]), pytrace=False)


@pytest.mark.timeout(3000)  # minutes of CPU time on a small machine without a cache
def test_mypy_passes() -> None:
    must_pass(run("mypy"))


@pytest.mark.parametrize("system", ["darwin", "win32"])
def test_the_seam_type_checks_for_other_systems(system: str) -> None:
    must_pass(run("mypy", "--platform", system, "--cache-dir", f".mypy_cache/{system}", "src/headworks/native"))


def test_shell_scripts() -> None:
    scripts = [ROOT / name for name in ("boot.sh", "hw", "test", "scripts/environment", "scripts/lock", ".ci/run")]
    scripts += [ROOT / "scripts/artifacts" / name for name in ("header.sh", "debian/postinst", "debian/prerm")]
    program = unpacked("shellcheck") / "usr/bin/shellcheck"
    done = subprocess.run([program, "--severity=warning", *scripts], capture_output=True, text=True, check=False)
    must_pass(done)


def test_ruff_check_passes() -> None:
    must_pass(run("ruff", "check", "--output-format=concise", "--no-cache"))


def test_code_is_formatted() -> None:
    done = run("ruff", "format", "--diff", "--no-cache")
    changed = [line.removeprefix("--- ") for line in done.stdout.splitlines() if line.startswith("--- ")]
    assert not changed, "`make fix` formats them"
    assert done.returncode == 0, done.stderr


def test_ruff_and_mypy_detect_violations(tmp_path: Path) -> None:
    (tmp_path / "bad.py").write_text("import os\ndef f(x): return x\n")
    settings = str(ROOT / "pyproject.toml")
    assert "F401" in run("ruff", "check", "--config", settings, "--no-cache", ".", cwd=tmp_path).stdout
    assert "no-untyped-def" in run("mypy", "--config-file", settings, "bad.py", cwd=tmp_path).stdout
