"""Parquet files in an S3 bucket as a target. Implemented in `runtime/s3_target.py`."""

import re
from collections.abc import Collection
from urllib.parse import unquote

from headworks.connector_api.declaration import Connector, Option, OptionCheck, Problem, Scheme, interval, split_path
from headworks.connector_api.retention import check_retention
from headworks.connector_api.servers import file_name, server_problem
from headworks.model.stage.specs import Address

PREFIX_BYTES_MAX = 512  # S3 allows 1,024 for a whole key
LOCATION = re.compile(r"s3://(?:(?P<key>[!-9;-~]+):(?P<secret>.+)@)?(?P<bucket>\w[\w.-]*)(?P<prefix>/[^@]*|)", re.ASCII)


def _parse(text: str, declared: Collection[str]) -> Address:
    """Messages omit the address, which contains a secret."""
    match = LOCATION.fullmatch(f"s3:{text}".partition("?")[0])
    if match is None or not unquote(match["key"] or "").isprintable():
        raise ValueError("the address needs credentials and a bucket; use parquet:s3://KEY:${secret:s3}@BUCKET/PREFIX/")
    prefix = unquote(match["prefix"]).strip("/")
    if not prefix.isprintable() or (prefix and {"", ".", ".."} & {*prefix.split("/")}):
        raise ValueError("the prefix must not contain control characters, `//`, or the segments `.` and `..`")
    if len(prefix.encode()) > PREFIX_BYTES_MAX:
        raise ValueError(f"the prefix is longer than {PREFIX_BYTES_MAX} bytes")
    return Address("s3", match[0], "", split_path(text, declared, "`parquet:s3:`")[1])


def _endpoint(value: str) -> Problem | None:
    is_url = re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", value, re.ASCII)
    if is_url and not server_problem(Address("https", value, "", {})):
        return None
    return Problem("`endpoint` is not an HTTP URL", "write `endpoint=https://HOST:PORT`")


def _region(value: str) -> Problem | None:
    is_valid = re.fullmatch(r"[\w-]{1,63}", value, re.ASCII)
    return None if is_valid else Problem("`region` is not a region name", "write `region=eu-central-1`")


def _partition(value: str) -> Problem | None:
    return None if value == "date" else Problem("files can only be partitioned by date", "write `partition=date`")


def _credentials(value: str) -> Problem | None:
    return None if value == "aws" else Problem("`credentials` must be aws")


def _session_token(value: str) -> Problem | None:
    return None if re.fullmatch("[!-~]+", value) else Problem("`session_token` must be visible ASCII characters")


def _validate(address: Address) -> Problem | None:
    if "credentials" not in address.options and "@" not in address.place:
        return Problem("the address needs credentials", "write s3://KEY:${secret:s3}@BUCKET/, or add `credentials=aws`")
    if "credentials" in address.options and ("@" in address.place or "session_token" in address.options):
        return Problem("`credentials=aws` cannot be combined with a key or a session token in the address")
    if address.options.keys() & {"endpoint", "region"}:
        return None
    return Problem("the address needs `endpoint` or `region`", "add `?endpoint=https://HOST`, or `?region=…` for AWS")


OPTIONS: dict[str, OptionCheck] = {
    "endpoint": Option(_endpoint, "URL of the store; requests are path-style", "AWS"),
    "region": Option(_region, "Region for request signing", "`us-east-1`"),
    "every": Option(interval, "Interval between commits. A commit also follows 200,000 records or 64 MiB", "`1h`"),
    "partition": Option(_partition, "`date` writes to `date=YYYY-MM-DD/`, by the UTC date of each record's timestamp"),
    "retention": Option(check_retention, "Delete files whose newest record is older than this"),
    "ca": Option(file_name, "PEM file with an additional trusted CA"),
    "session_token": Option(_session_token, "The token of a temporary key"),
    "credentials": Option(_credentials, "`aws` replaces `KEY:SECRET@` with the credential chain"),
}
TARGET = Connector(
    Scheme(
        "s3",
        "Parquet on S3",
        _parse,
        extra="s3",
        slots="headworks.connectors.parquet.runtime.s3_slots:S3Slots",
        form="parquet:s3://KEY:SECRET@BUCKET/PREFIX/",
    ),
    "headworks.connectors.parquet.runtime.s3_target:create_target",
    OPTIONS,
    _validate,
    single_instance="only one process can write a sequence of files",
    archive="headworks.connectors.parquet.runtime.s3_target:open_archive",
    recompute_refusal="objects on S3 are not rewritten",
    writing_options=("partition", "ca", "credentials", "session_token"),
)
