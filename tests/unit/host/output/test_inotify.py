"""inotify notifications of writes in directories."""

from contextlib import closing
from pathlib import Path

from headworks.native.file_changes import DirectoryWatcher


def test_one_read_returns_all_events_regardless_of_name_length(tmp_path: Path) -> None:
    folders = [tmp_path / str(number) for number in range(600)]
    with closing(DirectoryWatcher()) as inotify:
        numbers = set()
        for folder in folders:
            folder.mkdir()
            numbers.add(inotify.watch(folder))
            (folder / ("n" * 255)).touch()
        assert inotify.read() == numbers
        assert inotify.read() == set()
