"""The names in docs/contributors/formats/home.md and in boot match `headworks/home.py`."""

import re

from headworks.home import Layout
from support.docs import ROOT


def test_the_home_page_agrees_with_the_layout() -> None:
    source = (ROOT / "src/headworks/home.py").read_text("utf-8")
    names = re.findall(r'^    [A-Z_]+ = "(.+)"  # (.+)$', source, re.MULTILINE)
    page = (ROOT / "docs/contributors/formats/home.md").read_text("utf-8")
    assert len(names) == source.count(' = "') > 40
    rows = re.findall(r"^\| `([^`]+)` \| (.+) \|$", page, re.MULTILINE)
    assert set(rows) <= set(names)
    assert {path for path, _ in names if "/" not in path} <= {path for path, _ in rows}


def test_boot_uses_the_same_home_file_names() -> None:
    """Boot cannot import them from `headworks`."""
    source = "".join(file.read_text("utf-8") for file in (ROOT / "src/hwboot").glob("*.py"))
    below = {"home": "", "LOCK": "", "path": "", **dict.fromkeys(("folder", "directory"), f"/{Layout.BOOT_FOLDER}")}
    matches = re.findall(r'\b(home|folder|directory|LOCK|path(?= \+ "/runtime)) (?:\+|=) "(/[a-z][\w./]+)"', source)
    assert len(matches) > 15
    assert {below[start] + path for start, path in matches} <= {f"/{name}" for name in vars(Layout).values()}
