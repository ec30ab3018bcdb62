"""Records the broker's epochs (`streams/epochs.py`), and serves them in a tagged field of Metadata.

Reading an end offset opens the partition, so an epoch covers only the topics that stages deliver to other systems.
The first epoch after a restore covers all topics, because stages may have been added since the backup.

Read next: `stage/positions/writer.py`, which requests the epochs.
"""

import sys
from collections.abc import Callable, Iterable
from contextlib import suppress

import msgspec

from headworks.errors import Error
from headworks.foundation import files
from headworks.home import Layout
from headworks.streams.epochs import Epoch, restore_id, with_new_epoch
from headworks.streams.log.log import Log
from headworks.streams.protocol.topics import Metadata


class EpochHistory:
    """The epochs of one log, oldest first."""

    def __init__(self, log: Log) -> None:
        self._log, self._path = log, log.home / Layout.BROKER_EPOCHS
        self._epochs: list[Epoch] = []
        with suppress(OSError, msgspec.DecodeError):  # stages report the epochs that they miss
            self._epochs = msgspec.json.decode(self._path.read_bytes(), type=list[Epoch])

    def begin(self, exported_topics: Callable[[], Iterable[str]]) -> None:
        """Start an epoch, before any client can write. On failure the previous epoch continues."""
        log = self._log
        is_restored = restore_id(log.home) != (self._epochs[-1].restore if self._epochs else "")
        try:
            ends = self._ends(log.topics if is_restored else exported_topics())
            epochs = with_new_epoch(self._epochs, log.home, ends)
            self._path.parent.mkdir(parents=True, exist_ok=True)
            files.replace(self._path, msgspec.json.encode(epochs), durable=True)
            self._epochs = epochs
        except (OSError, Error) as error:
            print(f"cannot record a new epoch: {error}", file=sys.stderr, flush=True)

    def _ends(self, names: Iterable[str]) -> dict[str, list[int]]:
        self._log.flush()
        ends = {}
        for name in names:
            with suppress(Error):  # a damaged topic cannot be read either
                topic = self._log.topic(name)
                ends[topic.id.hex] = [self._log.partition(name, n).high_watermark for n in range(topic.partitions)]
        return ends

    def latest(self, count: int, topics: Iterable[Metadata.Response.Topic]) -> list[Metadata.Response.Epoch]:
        """The last `count` epochs, with the end offsets of the first of these topics."""
        topic_id = next((topic.id.hex for topic in topics), "")
        return [
            Metadata.Response.Epoch(id=epoch.id, restore=epoch.restore, ends=epoch.ends.get(topic_id, []))
            for epoch in self._epochs[-count:]
        ]
