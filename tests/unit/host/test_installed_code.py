"""An update of any module that the broker may load replaces an older broker."""

import re
from pathlib import Path

import headworks
from headworks.console.pages import TYPES
from headworks.host.installed_code import BROKER, digest

IMPORT = re.compile(r"^ *from headworks(?:\.foundation)?(?:\.(\w+)[\w.]*)? import (\w+)", re.MULTILINE)


def test_the_broker_digest_covers_its_imports() -> None:
    root = Path(headworks.__path__[0])
    files = [file for package in ("model", "streams") for file in (root / package).rglob("*.py")]
    imports = {module or name for file in files for module, name in IMPORT.findall(file.read_text("utf-8"))}
    assert imports | {"procfs"} == {Path(part).stem for part in BROKER}  # which `local_users` imports


def test_console_assets_count_as_code(tmp_path: Path) -> None:
    """An update that changes only them replaces the console, too."""
    seen = {digest((str(tmp_path),))}
    for suffix in TYPES:
        (tmp_path / f"page{suffix}").write_text("new")
        seen.add(digest((str(tmp_path),)))
    assert len(seen) == len(TYPES) + 1
