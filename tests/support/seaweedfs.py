"""A real SeaweedFS with the bucket `lake`, and an independent reader of its Parquet files."""

import io
import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

import boto3
import pyarrow.parquet as pq
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from headworks.config.recipes.recipe import SHIPPED
from support import conda
from support.ports import free_port
from support.processes import started
from support.waiting import wait_for

KEY, SECRET = "writer", "se/cr+et"  # AWS secrets contain these characters
LOGIN = f"{KEY}:{SECRET}"


@cache
def client(endpoint: str) -> Any:
    config = Config(region_name="us-east-1", retries={"max_attempts": 0}, defaults_mode="legacy")
    return boto3.client("s3", endpoint_url=endpoint, aws_access_key_id=KEY, aws_secret_access_key=SECRET, config=config)


def names(endpoint: str, prefix: str) -> list[str]:
    listing = client(endpoint).list_objects_v2(Bucket="lake", Prefix=f"{prefix}/")
    return sorted(entry["Key"] for entry in listing.get("Contents", ()))


def numbers(endpoint: str, prefix: str) -> list[int]:
    """The column `n` of all files, sorted."""
    files = [name for name in names(endpoint, prefix) if name.endswith(".parquet")]
    bodies = [client(endpoint).get_object(Bucket="lake", Key=name)["Body"].read() for name in files]
    return sorted(number for body in bodies for number in pq.ParquetFile(io.BytesIO(body)).read()["n"].to_pylist())


def _is_writable(endpoint: str) -> bool:
    with suppress(BotoCoreError, ClientError):
        with suppress(ClientError):
            client(endpoint).create_bucket(Bucket="lake")
        return bool(client(endpoint).put_object(Bucket="lake", Key="ready", Body=b"1"))
    return False


@contextmanager
def running() -> Iterator[str]:
    """Yield the endpoint."""
    programs = conda.installed("seaweedfs=4.18", "openssl", "curl")
    ports = {part: (free_port(), free_port()) for part in ("s3", "master", "volume", "filer")}
    command, endpoint = ["sh", str(SHIPPED / "s3" / "run.sh")], f"http://127.0.0.1:{ports['s3'][0]}"
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        for part, (port, grpc_port) in ports.items():
            command += [f"-{part}.port={port}", f"-{part}.port.grpc={grpc_port}"]
            cleanup.callback(Path(f"/tmp/seaweedfs-{part}-grpc-{grpc_port}.sock").unlink, missing_ok=True)
        env = {"PATH": f"{programs}:{os.defpath}", "DATA_DIR": directory}
        with started(command, env=env | {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}):
            wait_for(lambda: _is_writable(endpoint), "SeaweedFS")
            yield endpoint
