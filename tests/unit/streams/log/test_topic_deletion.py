"""A deletion whose files cannot be removed at once."""

from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.streams.log.log import Log
from support.log_batches import NOW_MS, values


def test_a_failed_removal_is_retried_and_spares_other_topics(tmp_path: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("shutil.rmtree", lambda *_, **__: None)
        with Log.open(tmp_path) as log:
            for name in ("old", "old-1"):
                log.create(name)
                log.partition(name).write(values("a"), now_ms=NOW_MS)
            log.flush()
            log.delete("old")
        with Log.open(tmp_path) as log:
            assert list(log.topics) == ["old-1"]
            with pytest.raises(Unavailable, match="still in use"):
                log.create("old")
            patch.undo()
            log.maintain(NOW_MS)
            assert not (tmp_path / "data/old-0").exists()
            log.create("old")
            log.partition("old").write(values("b", "c"), now_ms=NOW_MS)
    with Log.open(tmp_path) as log:
        assert [log.partition(name).end for name in ("old", "old-1")] == [2, 1]
