"""A stopped broker leaves no descriptors open, so one process can run any number of them in turn."""

import os
from pathlib import Path

from support.inside import Inside


def test_a_stopped_broker_leaks_no_descriptors(tmp_path: Path) -> None:
    counts = []
    for number in range(3):
        with Inside(tmp_path) as inside, inside.cluster() as client:
            client.create_topic(f"topic-{number}", 2, {})
        counts.append(len(os.listdir("/proc/self/fd")))
    assert counts[-1] <= counts[0]
