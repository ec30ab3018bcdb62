"""Journals whose writer is killed, and journals on a full disk."""

import subprocess
import sys
from pathlib import Path

from headworks.streams.log.journal import Journal
from support.processes import started
from support.streams import appender, read_all

FULL = """
import resource, sys
from pathlib import Path
from headworks.errors import Unavailable
from headworks.streams.log.record_batch import Record
from headworks.streams.log.journal import Journal

journal = Journal.open(Path(sys.argv[1]))
journal.append([Record(value=b"a" * 5000)])
for room in range(5100, 9000, 701):                       # a write stops at every odd place, as on a full disk
    resource.setrlimit(resource.RLIMIT_FSIZE, (room, resource.RLIM_INFINITY))
    for durable in (True, False):
        try:
            journal.append([Record(value=b"b" * 5000)], durable=durable)
        except Unavailable as error:
            assert error.code == "disk" and "cannot write" in error.message, error
        else:
            raise AssertionError("the append succeeded without room")
resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
assert journal.append([Record(value=b"c" * 5000)]) == 1
assert [record.value[:1] for record in journal.read(0)] == [b"a", b"c"]
"""


def test_kill_9_in_the_middle_of_writing_loses_nothing_acknowledged(tmp_path: Path) -> None:
    acknowledged = 0
    for kill in range(12):
        with started(appender(tmp_path), stdout=subprocess.PIPE) as process:
            assert process.stdout is not None
            for _ in range(20 + kill * 13):
                acknowledged = int(process.stdout.readline())
            process.kill()
            for line in process.stdout:
                acknowledged = int(line) if line.endswith(b"\n") else acknowledged
        records = read_all(tmp_path)
        with Journal.open(tmp_path) as journal:
            assert acknowledged <= journal.next_offset <= acknowledged + 7
            assert journal.next_offset >= len(records)
        assert [int(record.key or b"") for record in read_all(tmp_path)] == list(range(journal.next_offset))


def test_a_full_disk_refuses_the_append_and_nothing_else(tmp_path: Path) -> None:
    done = subprocess.run([sys.executable, "-c", FULL, str(tmp_path)], capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr.decode()
    assert len(read_all(tmp_path)) == 2
