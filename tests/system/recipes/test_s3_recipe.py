"""`use: s3` with SeaweedFS and boto3."""

import io
import os
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import urlopen

import boto3
import psutil
import pytest
from botocore.exceptions import ClientError

from support.cli import Site
from support.machines import power_off
from support.recipes import environment_of, service_site
from support.shipped_recipes import WORKER, assert_confined, back_up, declare, restore
from support.waiting import TIMEOUT_S

BUCKET = "media"


def client_of(here: Site, unit: str) -> Any:
    """A client that is configured only by the unit's environment."""
    environment = environment_of(here, unit)
    assert environment["AWS_ENDPOINT_URL_S3"].startswith("http://127.0.0.1:") and environment["S3_BUCKET"] == BUCKET
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "environ", environment | {"AWS_EC2_METADATA_DISABLED": "true"})
        return boto3.Session().client("s3")


def read(client: Any, key: str) -> bytes:
    return client.get_object(Bucket=BUCKET, Key=key)["Body"].read()


def unix_sockets(server: psutil.Process) -> set[Path]:
    return {Path(server.cwd(), entry.laddr) for entry in server.net_connections("unix") if entry.laddr}


def assert_internal_listeners_are_private(server: psutil.Process, s3_port: int) -> None:
    context = ssl.create_default_context(cafile=f"{server.cwd()}/cert.pem")
    context.verify_flags = ssl.VERIFY_DEFAULT
    context.set_alpn_protocols(["h2", "http/1.1"])
    ports = {entry.laddr.port for entry in server.net_connections() if entry.status == psutil.CONN_LISTEN} - {s3_port}
    assert len(ports) == 7
    for port in ports:
        connection = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        with (
            pytest.raises(ssl.SSLError, match="certificate required"),
            context.wrap_socket(connection, server_hostname="127.0.0.1") as tls,
        ):
            tls.recv(1)
    assert {path.stat().st_mode & 0o077 for path in unix_sockets(server)} == {0}


@pytest.mark.slow
def test_s3_isolates_accounts_and_internal_ports_and_is_backed_up_during_writes() -> None:
    with ExitStack() as cleanup, service_site() as here:
        base = declare("s3", bucket=BUCKET)
        here.up(base + WORKER)
        assert_confined(here)
        api, worker = client_of(here, "api"), client_of(here, "worker")
        server = psutil.Process(here.units()["server"]["pid"])
        for path in unix_sockets(server):
            cleanup.callback(path.unlink, missing_ok=True)
        assert_internal_listeners_are_private(server, urlsplit(api.meta.endpoint_url).port)
        large = os.urandom(9 << 20)  # a multipart upload
        worker.upload_fileobj(io.BytesIO(large), BUCKET, "large")

        here.up(base)
        assert server.is_running()
        with pytest.raises(ClientError, match="InvalidAccessKeyId"):
            read(worker, "large")
        with pytest.raises(HTTPError, match="403"):
            urlopen(f"{api.meta.endpoint_url}/{BUCKET}/large", timeout=TIMEOUT_S)

        versions = [os.urandom(16)]
        api.put_object(Bucket=BUCKET, Key="busy", Body=versions[0] * 1000)
        with ThreadPoolExecutor() as pool:
            backup = pool.submit(back_up, here)
            while not backup.done():
                versions.append(os.urandom(16))
                api.put_object(Bucket=BUCKET, Key="busy", Body=versions[-1] * 1000)
            backup.result()
        api.delete_object(Bucket=BUCKET, Key="large")
        restore(here)
        api.put_object(Bucket=BUCKET, Key="later", Body=large[:50_000])
        power_off(here)
        here.hw("up", "--wait").good()
        assert read(api, "large") == large and read(api, "later") == large[:50_000]
        assert read(api, "busy") in (version * 1000 for version in versions)
        with pytest.raises(ClientError, match="InvalidAccessKeyId"):
            read(worker, "large")
