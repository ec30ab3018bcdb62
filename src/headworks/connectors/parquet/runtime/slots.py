"""Slots in a Parquet directory. Each has its own file name prefix, and its claim in the file `.PREFIX.claim`."""

import os
from contextlib import ExitStack, suppress
from pathlib import Path

from headworks.connector_api.claims import Slot
from headworks.connectors.parquet.runtime.target import ParquetTarget, write_errors
from headworks.foundation import files
from headworks.history.files.file_names import tags_after
from headworks.history.files.original_files import file_prefix
from headworks.model.stage.specs import stage_of_group
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file
from headworks.stage.route import Route


class ParquetSlots:
    """`SlotStore` for a Parquet directory."""

    def __init__(self, route: Route) -> None:
        self._directory, self._default_key = Path(route.target.place), route.target_group

    def open(self, partitions: int) -> None:
        with write_errors(self._directory):
            self._directory.mkdir(parents=True, exist_ok=True)

    def open_existing(self) -> bool:
        with write_errors(self._directory):
            return self._directory.is_dir()

    def list_keys(self) -> list[str]:
        prefix = file_prefix(self._default_key)
        with write_errors(self._directory):
            names = [name.removeprefix(".") for name in os.listdir(self._directory)]
        return [self.key_with(tag) for tag in sorted(tags_after(prefix, names))]

    def key_with(self, tag: str) -> str:
        """See `SlotStore`. The tag extends the stage's name, which is the file name prefix."""
        stage = stage_of_group(self._default_key)
        return stage + tag + self._default_key.removeprefix(stage)

    def read(self, key: str) -> Slot:
        with write_errors(self._directory):
            return Slot(key, self._claim_text(key), ParquetTarget(str(self._directory), file_prefix(key)).load())

    def _claim_path(self, key: str) -> Path:
        return self._directory / f".{file_prefix(key)}.claim"

    def _claim_text(self, key: str) -> str:
        with suppress(FileNotFoundError):
            return self._claim_path(key).read_text(errors="replace")
        return ""

    def swap_claim(self, key: str, expected: str, text: str) -> bool:
        """See `SlotStore`. It takes the lock of the slot's writer."""
        with write_errors(self._directory), ExitStack() as stack:
            lock = open_descriptor(self._directory / f".{file_prefix(key)}.lock", os.O_RDWR | os.O_CREAT, 0o644)
            stack.callback(os.close, lock)
            if self._claim_text(key) != expected:
                return False
            lock_file(lock, wait=False)
            if is_unchanged := self._claim_text(key) == expected:
                files.replace(self._claim_path(key), text.encode(), durable=True, mode=0o666)
            return is_unchanged

    def close(self) -> None:
        """A no-op: no files stay open."""
