"""Old sessions make room for new ones."""

from pathlib import Path

import msgspec

from headworks.system.processes.sessions import ENDED_KEPT_MAX, About, sweep


def test_the_sweep_removes_the_oldest_sessions_unless_they_are_being_opened(tmp_path: Path) -> None:
    for number in range(ENDED_KEPT_MAX + 5):
        folder = tmp_path / f"old{number}"
        folder.mkdir()
        (folder / "about.json").write_bytes(msgspec.json.encode(About(folder.name, "", "", number, (0, 0))))
        (folder / "ended").touch()
    (tmp_path / "new").mkdir()  # nothing is in it yet
    sweep(tmp_path)
    left = {folder.name for folder in tmp_path.iterdir()}
    assert len(left) == ENDED_KEPT_MAX and {"new", f"old{ENDED_KEPT_MAX + 4}"} <= left and "old0" not in left
