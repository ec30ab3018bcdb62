"""A chain of stages is changed on Apache Kafka, while all its stages run at the same time."""

import threading
from contextlib import closing

import pytest

from headworks.stage import assemble, delivery
from support.stage_line import Line
from support.stages import values
from support.waiting import TIMEOUT_S, wait_for


@pytest.mark.slow
def test_stages_are_reordered_removed_and_inserted(kafka, tmp_path, monkeypatch):
    patience_s, read_s = assemble.REQUEST_TIMEOUT_S, delivery.READ_S
    with closing(Line(f"kafka://{kafka}", tmp_path, monkeypatch)) as line:
        monkeypatch.setattr(assemble, "REQUEST_TIMEOUT_S", patience_s)
        monkeypatch.setattr(delivery, "READ_S", read_s)
        line.ends += (f"sqlite:{tmp_path}/end.db?table=end",)
        for order in ("ab", "ba", "a", "cab"):
            line.apply(order)
            run_until_all_have_arrived(line)
            assert line.arrived()[-1] == order


def run_until_all_have_arrived(line):
    over = threading.Event()
    threads = [
        threading.Thread(target=process.run, args=[over]) for name in line.specs for process in line.process(name)
    ]
    line.write()
    for thread in threads:
        thread.start()
    try:
        wait_for(lambda: len(values(line.address, line.topic("end"))) >= line.written, timeout_s=3 * TIMEOUT_S)
    finally:
        over.set()
        for thread in threads:
            thread.join()
