"""Lints JavaScript with Biome, and checks the types of browser code with `tsc --checkJs`.

The files that biome.json excludes by name predate these checks. Their inferred types still apply to the files that
import them. Run as `python -m support.javascript` to format and fix the other files.
"""

import json
import re
import subprocess
import sys
from pathlib import Path

from support.foreign_clients import fetch_node_package
from support.tidy import ROOT

TOOLS = {"biome": "@biomejs/biome@2.6.13", "tsc": "typescript@7.1.2"}


def tool(name: str) -> Path:
    """Install a program into build/, unless it is there."""
    directory = fetch_node_package(TOOLS[name])
    assert directory, f"cannot install {TOOLS[name]}: it needs Node.js, npm and a registry"
    return directory / "node_modules/.bin" / name


def exempt_files(root: Path) -> list[str]:
    patterns = json.loads((root / "biome.json").read_text())["files"]["includes"]
    return [pattern.removeprefix("!") for pattern in patterns if pattern.startswith("!") and "*" not in pattern]


def lint(root: Path, *options: str) -> str:
    """Return Biome's report, or an empty string if there are no findings."""
    command = [tool("biome"), "check", "--error-on-warnings", "--no-errors-on-unmatched", "--colors=off", *options]
    done = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    return f"{done.stdout}{done.stderr}Biome exited with status {done.returncode}" if done.returncode else ""


def type_errors(root: Path) -> list[str]:
    """Return the diagnostics outside exempt files, undefined names in any file, and errors of tsc itself."""
    done = subprocess.run([tool("tsc"), "--pretty", "false"], cwd=root, capture_output=True, text=True, check=False)
    diagnostics = re.findall(r"^\S.*(?:\n .*)*", done.stdout + done.stderr, re.MULTILINE)
    assert diagnostics or not done.returncode, f"tsc exited with status {done.returncode}"
    exempt = tuple(f"{file}(" for file in exempt_files(root))
    return [
        diagnostic
        for diagnostic in diagnostics
        if not diagnostic.startswith(exempt) or "Cannot find name" in diagnostic
    ]


if __name__ == "__main__":
    sys.exit(lint(ROOT, "--write") or 0)
