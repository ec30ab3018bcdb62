"""A directory of Parquet files as a target. Implemented in `runtime/target.py`."""

from collections.abc import Collection

from headworks.connector_api.declaration import (
    Connector,
    Option,
    Problem,
    Scheme,
    choice,
    file_path,
    interval,
    split_path,
)
from headworks.connectors.parquet import s3
from headworks.model.stage.specs import Address


def _parse(text: str, declared: Collection[str]) -> Address:
    if text.startswith("s3://"):
        return s3.TARGET.scheme.parse(text.removeprefix("s3:"), s3.OPTIONS)
    path, options = split_path(text, declared, "`parquet:`")
    if not path.strip("/"):
        raise ValueError("the address has no directory; use the form parquet:archive/")
    return Address("parquet", file_path(path), "", options)


def stores_decimals(address: Address) -> bool:
    """Whether merged files store doubles as DECIMAL where that is exact."""
    return address.options.get("numbers") == "decimal"


def _validate(address: Address) -> Problem | None:
    if "numbers" in address.options and "merge" not in address.options:
        return Problem("`numbers` applies only to merged files", "add `merge=daily`")
    return None


DIRECTORY = Connector(
    Scheme(
        "parquet",
        "Parquet",
        _parse,
        extra="parquet",
        slots="headworks.connectors.parquet.runtime.slots:ParquetSlots",
        form="parquet:DIRECTORY",
        is_local=True,
    ),
    "headworks.connectors.parquet.runtime.target:create_target",
    {
        "every": interval,
        "merge": Option(choice("merge", "daily"), "`daily` merges the files of each UTC day"),
        "numbers": Option(
            choice("numbers", "decimal"),
            "`decimal` stores doubles as DECIMAL in merged files where that is exact, which makes them smaller",
        ),
        "retention": s3.OPTIONS["retention"],
    },
    _validate,
    single_instance="only one process can write to a directory",
    recompute="headworks.connectors.parquet.runtime.range_target:ArchiveRange",
    archive="headworks.connectors.parquet.runtime.target:open_archive",
)
TARGETS = (DIRECTORY, s3.TARGET)
EXTRAS = {"parquet": ("pyarrow",), "s3": ("obstore", "pyarrow")}
