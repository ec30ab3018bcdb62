"""Pattern matching agrees with Python's `glob`, except on symlink cycles."""

from glob import glob
from pathlib import Path

import pytest

from headworks.host.glob_listing import Listing

FILES = (
    "a.csv", ".hidden.csv", "b.txt", "north/a.csv", "north/deep/c.csv", "north/deep/er/d.csv", ".dark/e.csv",
    "south/a.csv", "south/ready", "we[ird/f.csv", "2026-01/done/g.csv", "2026-02/done/h.csv", "2026-02/g.csv",
)  # fmt: skip


@pytest.mark.parametrize(
    "pattern",
    [
        "*", "*.csv", "?.csv", "[ab].*", ".*", "**", "**/*.csv", "*/*.csv", "north/**/*.csv", "*/ready", "a.csv",
        "none", "2026-*/done/*.csv", "2026-*/**/g.csv", "**/deep/*", "**/deep/**/*.csv", ".dark/*.csv", "we[[]ird/*",
        "north",
    ],
)  # fmt: skip
def test_the_listing_matches_glob(pattern: str, tmp_path: Path) -> None:
    for name in FILES:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "link").symlink_to("north")
    matches = list(Listing(f"{tmp_path}/", pattern))
    expected = {path for path in glob(pattern, root_dir=tmp_path, recursive=True) if (tmp_path / path).is_file()}
    assert {path for path, _ in matches if (tmp_path / path).is_file()} == expected
    assert all(inode == (tmp_path / path).lstat().st_ino for path, inode in matches)


def test_a_symlink_to_an_ancestor_is_not_followed(tmp_path: Path) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a.csv").touch()
    (tmp_path / "in/self").symlink_to(".")
    (tmp_path / "in/up").symlink_to("..")
    assert [path for path, _ in Listing(f"{tmp_path}/", "**/*.csv")] == ["in/a.csv"]
