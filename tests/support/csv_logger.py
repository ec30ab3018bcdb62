"""A data logger that writes numbered rows in halves, and rotates its file. It may be killed at any point.

Run it with a directory. It ends after a complete row once the file `stop` exists there, and prints the number of rows.
"""

import os
import re
import shutil
import sys
import time
from itertools import count
from pathlib import Path

ROWS_PER_FILE = 25
HEADER = b"n;level;note\r\n"


def content_of(generation: int) -> list[bytes]:
    numbers = range(generation * ROWS_PER_FILE, (generation + 1) * ROWS_PER_FILE)
    return [HEADER, *(b'%d;%d,5;"two\r\nlines"\r\n' % (number, number) for number in numbers)]


def rotate(path: Path, generation: int) -> None:
    """Alternately by renaming, and by copying and truncating."""
    if generation % 2:
        path.rename(f"{path}.{generation}")
    else:
        shutil.copy(path, f"{path}.{generation}")
        os.truncate(path, 0)


def main(directory: Path) -> None:
    path = directory / "tank.csv"
    first = re.search(rb"\n(\d+);", path.read_bytes()) if path.exists() else None
    start = int(first[1]) // ROWS_PER_FILE if first else len(list(directory.glob("tank.csv.*")))
    for generation in count(start):
        end = 0
        with path.open("ab", buffering=0) as file:
            for index, row in enumerate(content_of(generation)):
                for piece in (row[: len(row) // 2], row[len(row) // 2 :]):
                    end += len(piece)
                    if file.tell() < end:
                        file.write(piece)
                        time.sleep(0.01)
                if file.tell() == end and (directory / "stop").exists():
                    print(generation * ROWS_PER_FILE + index)
                    return
        rotate(path, generation)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
