"""Programs and checks that the tests of journals and of output share."""

import sys
from pathlib import Path

from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record

APPENDER = """
import sys
from pathlib import Path
from headworks.streams.log.record_batch import Record
from headworks.streams.log.journal import Journal, Keep

journal = Journal.open(Path(sys.argv[1]), Keep(segment_bytes_max=300_000))
while True:
    first = journal.next_offset
    count = first % 7 + 1
    records = [Record(b"%d" % n, b"v" * (n * 37 % 3000)) for n in range(first, first + count)]
    journal.append(records, durable=first % 3 == 0)
    print(first + count, flush=True)
"""


def appender(folder: Path) -> list[str]:
    """A program that appends numbered records for ever and prints the next offset after each append."""
    return [sys.executable, "-c", APPENDER, str(folder)]


def read_all(folder: Path) -> list[Record]:
    """Every record of a journal."""
    with Reader(folder) as reader:
        out: list[Record] = []
        offset = reader.first_offset()
        while some := reader.read(offset):
            out += some
            offset = some[-1].offset + 1
        return out


TAILER = """
import signal, sys
from pathlib import Path
from headworks.host.output.output import Output

output = Output(Path(sys.argv[1]), on_problem=lambda instance, error: print(instance, error, flush=True))
output.start()
print("started", flush=True)
signal.pause()
"""


def tailer(home: Path) -> list[str]:
    """A process that drains output like the system process, and prints problems."""
    return [sys.executable, "-c", TAILER, str(home)]


WRITER = """
import os, sys, time

out, err = (os.open(path, os.O_WRONLY | os.O_APPEND) for path in sys.argv[1:3])
for number in range(int(sys.argv[3])):
    line = b"%d " % number + b"x" * (number * 31 % 500) + b"\\n"
    half = number % len(line) if number % 5 == 0 else 0
    for piece in (line[:half], line[half:]):
        os.write(out if number % 3 else err, piece)
    if number % 500 == 0:
        time.sleep(0.01)
"""


def writer(stdout: Path, stderr: Path, count: int) -> list[str]:
    """A child that writes numbered lines, every third to stderr, some in two pieces, and then ends."""
    return [sys.executable, "-c", WRITER, str(stdout), str(stderr), str(count)]
