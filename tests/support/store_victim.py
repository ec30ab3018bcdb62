"""A process that writes to its own store until it is killed, and prints a line for each acknowledged write.

python -m support.store_victim <folder> <round>
"""

import asyncio
import os
import sys
from pathlib import Path

from headworks.store import Put, Store, open_store

CLIENTS = 12
BIG = 1500


async def write(store: Store, client: str, size: int) -> None:
    """Transactions of `size` keys each; the line is `<client>/<number> <revision> <size>`."""
    number = 0
    while True:
        name = f"{client}/{number}"
        done = await store.txn((), [Put(f"/{name}/{part}", name.encode()) for part in range(size)], timeout_s=60.0)
        os.write(1, f"{name} {done.rev} {size}\n".encode())
        number += 1


async def main(folder: str, turn: str) -> None:
    store = await open_store(Path(folder), owner_timeout_s=60.0)
    os.write(1, b"open\n")
    await asyncio.gather(write(store, f"big-{turn}", BIG), *(write(store, f"{turn}-{at}", 3) for at in range(CLIENTS)))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2]))
