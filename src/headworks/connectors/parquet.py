"""A directory of Parquet files as a target. Implemented in `stage/archives/parquet.py`."""

from __future__ import annotations

from collections.abc import Collection
from urllib.parse import unquote

from headworks.connectors import s3
from headworks.connectors.declaration import (
    Connector,
    Scheme,
    interval,
    split_path,
)
from headworks.model.stages import Address


def _parse(text: str, declared: Collection[str]) -> Address:
    if text.startswith("s3://"):
        return s3.TARGET.scheme.parse(text.removeprefix("s3:"), s3.OPTIONS)
    path, options = split_path(text, declared, "`parquet:`")
    if not path.strip("/"):
        raise ValueError("the address has no directory; use the form parquet:archive/")
    return Address("parquet", unquote(path), "", options)


TARGET = Connector(
    Scheme("parquet", "Parquet", _parse, extra="parquet", slots="headworks.stage.positions.parquet_slots:ParquetSlots"),
    "headworks.stage.archives.parquet:create_target",
    {"every": interval},
    single_instance="only one process can write to a directory",
)
