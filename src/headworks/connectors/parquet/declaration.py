"""A directory of Parquet files as a target. Implemented in `runtime/target.py`."""

from __future__ import annotations

from collections.abc import Collection

from headworks.connectors.declaration import (
    Connector,
    Scheme,
    choice,
    file_path,
    interval,
    split_path,
)
from headworks.connectors.parquet import s3
from headworks.connectors.retention import check_retention
from headworks.model.stages import Address


def _parse(text: str, declared: Collection[str]) -> Address:
    if text.startswith("s3://"):
        return s3.TARGET.scheme.parse(text.removeprefix("s3:"), s3.OPTIONS)
    path, options = split_path(text, declared, "`parquet:`")
    if not path.strip("/"):
        raise ValueError("the address has no directory; use the form parquet:archive/")
    return Address("parquet", file_path(path), "", options)


DIRECTORY = Connector(
    Scheme(
        "parquet", "Parquet", _parse, extra="parquet", slots="headworks.connectors.parquet.runtime.slots:ParquetSlots"
    ),
    "headworks.connectors.parquet.runtime.target:create_target",
    {"every": interval, "merge": choice("merge", "daily"), "retention": check_retention},
    single_instance="only one process can write to a directory",
    recompute="headworks.stage.recompute.archive_range:ArchiveRange",
    archive="headworks.connectors.parquet.runtime.target:open_archive",
)
TARGETS = (DIRECTORY, s3.TARGET)
