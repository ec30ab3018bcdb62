"""A table of shared data with a journal in memory, read again after every change as a new process would read it."""

import msgspec

from headworks.system.unit_data.shared_data import SharedTable, TableChange, Writer, append

A = Writer("main/a", "main/a#1", 100.0, lambda run: True)
B = Writer("main/b", "main/b#1", 200.0, lambda run: True)


class Journal:
    """Folds the journal's entries, and replays them from the position in its last entry."""

    def __init__(self) -> None:
        self.table = SharedTable()
        self.entries: list[tuple[bytes, int]] = []

    def write(self, change: TableChange, size: int = 0) -> TableChange:
        self.entries.append((msgspec.json.encode(change), size))
        self.table.fold(change, size, len(self.entries) - 1)
        assert shape(self.again()) == shape(self.table)
        return change

    def add(self, data: bytes, writer: Writer = A, key: str = "") -> int:
        return self.write(append(self.table, data, key, writer), len(data)).id

    def again(self) -> SharedTable:
        """The table as a new process reads it."""
        table = SharedTable()
        since = msgspec.json.decode(self.entries[-1][0], type=TableChange).since
        for offset, (entry, size) in enumerate(self.entries):
            if offset >= since:
                table.fold(msgspec.json.decode(entry, type=TableChange), size, offset)
        return table


def shape(table: SharedTable) -> object:
    items = {id: (item.offset, item.size, item.sent_time, item.sent_by) for id, item in sorted(table.items.items())}
    return table.head, items, list(table.order), table.size
