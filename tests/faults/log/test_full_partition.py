"""A topic that has filled the disk can be emptied, without the reserve."""

from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.foundation.disk_space import MIB, disk_space
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from support.disks import fill, mounted, mounted_ext4


@pytest.mark.parametrize("kind", ["tmpfs", "ext4"])
def test_emptying_frees_the_space_or_fails(tmp_path: Path, kind: str) -> None:
    home = tmp_path / "home"
    with mounted(home, "size=8m") if kind == "tmpfs" else mounted_ext4(home, 16 * MIB):
        with Log.open(home) as log:
            log.create("buffer")
            partition = log.partition("buffer")
            with pytest.raises(Unavailable):
                while True:
                    partition.write([Record(None, b"x" * 100_000)], now_ms=0)
            log.flush()
            end, start = partition.end, partition.folder / "log-start"
            start.rename(home / "start")  # as in a home of an older version
            fill(home / "filler")
            for _ in range(2):
                with pytest.raises(Unavailable, match="No space left"):
                    partition.delete_records(-1)
                assert partition.count() == end
            (home / "start").rename(start)
            assert partition.delete_records(-1) == end
            assert partition.size_bytes == 0 and disk_space(home).free_bytes > 4 * MIB
        with Log.open(home) as log:
            partition = log.partition("buffer")
            assert (partition.log_start, partition.end, partition.damage) == (end, end, {})
            assert [span.records for span in partition.deleted.before(end)] == [end]
