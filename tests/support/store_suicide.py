"""A store whose owner kills itself with SIGKILL at a named point of its third commit.

python -m support.store_suicide <folder> <point>
"""

import asyncio
import os
import signal
import sys
from pathlib import Path

from headworks.store import Put, Store
from headworks.store.sqlite.engine import Sqlite
from headworks.store.sqlite.tables import Tables

POINTS = ("begun", "written", "committed", "answered")


def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


class Deadly(Tables):
    point = ""

    def begin(self) -> None:
        super().begin()
        if self.point == "begun" and self.place.rev == 2:
            die()

    def commit(self) -> None:
        if self.point == "written" and self.place.rev == 3:
            die()
        super().commit()
        if self.point == "committed" and self.place.rev == 3:
            die()


async def main(folder: str, point: str) -> None:
    engine = await Sqlite.open(Path(folder))
    engine._tables.__class__ = Deadly
    engine._tables.point = point  # type: ignore[attr-defined]
    store = Store(engine)
    for number in (1, 2, 3):
        done = await store.txn((), [Put(f"/{number}/{part}", b"") for part in "abc"], timeout_s=60.0)
        os.write(1, f"{done.rev}\n".encode())
    die()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2]))
