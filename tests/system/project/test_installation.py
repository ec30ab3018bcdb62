"""The commands in docs/installation.md install Headworks from the clone and remove it."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from nightly import SIZES

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs/installation.md").read_text()
TOOLS = ("pipx", "uv")


def section(heading: str) -> str:
    """Return the text below a heading."""
    return PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def commands(heading: str) -> list[str]:
    """The commands there, in their order: those of a table, or the lines of the first block."""
    text = section(heading)
    if rows := re.findall(r"^\| (?!Task |---)[^|]* \| `([^`]*)` \|$", text, re.MULTILINE):
        return rows
    block = re.search(r"```sh\n(.*?)```", text, re.DOTALL)
    assert block is not None
    return block[1].splitlines()


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """pipx and uv themselves, from the registry."""
    folder = tmp_path_factory.mktemp("tools")
    subprocess.run([sys.executable, "-m", "venv", str(folder)], check=True)
    subprocess.run([folder / "bin/pip", "install", "-q", *TOOLS], check=True)
    yield folder / "bin"


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("heading", "removal"),
    [("With pipx", ""), ("With uv", ""), ("With pip", "rm -r ~/headworks-env ~/.local/bin/hw")],
)
def test_the_installation_guide_installs_and_removes_headworks(
    heading: str, removal: str, programs: Path, tmp_path: Path
) -> None:
    (tmp_path / "headworks").symlink_to(ROOT)
    assert not removal or f"`{removal}`" in section("Remove Headworks")
    kept = {name: value for name, value in os.environ.items() if name not in SIZES and not name.startswith("XDG_")}
    path = f"{tmp_path}/.local/bin:{programs}:{Path(sys.base_prefix) / 'bin'}:/usr/local/bin:/usr/bin:/bin"
    env = {**kept, "HOME": str(tmp_path), "PATH": path, "SHELL": "/bin/bash"}

    def shell(line: str) -> str:
        done = subprocess.run(["bash", "-ec", line], cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{line}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
        return done.stdout

    *steps, last = [*commands(heading), *filter(None, [removal])]
    assert len(steps) >= 3
    for line in steps:
        shell(line)
    assert shell("command -v hw").strip() == f"{tmp_path}/.local/bin/hw"
    shell("hw init shop && hw up shop --wait && hw run disk && hw down")
    shell(last)
    assert not (tmp_path / ".local/bin/hw").exists()
