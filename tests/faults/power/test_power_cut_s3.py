"""The `s3` recipe keeps acknowledged uploads through a power cut, or reports that it may not have."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from headworks.client import Client
from headworks.config.recipes.pins import read_pins
from support.power_cuts import Machine, machine
from support.shipped_recipes import declare
from support.sizes import slow_except
from support.waiting import wait_for

WARNING = "recent uploads may be lost"


@contextmanager
def s3(box: Machine, **variables: Any) -> Iterator[Any]:
    box.up(declare("s3", **variables))
    ports = read_pins(box.home)["server"].ports
    try:
        yield boto3.client(
            "s3",
            endpoint_url=f"http://127.0.0.1:{ports['port']}",
            aws_access_key_id="admin",
            aws_secret_access_key=(box.home / "secrets/server.admin.password").read_text().strip(),
            config=Config(region_name="us-east-1", defaults_mode="legacy"),
        )
    finally:
        for port in ports.values():
            for path in Path("/tmp").glob(f"seaweedfs-*-grpc-{port}.sock"):
                path.unlink()


def reboot(box: Machine, *, journal: bool = False) -> None:
    box.power_cycle(journal=journal)
    box.hw("up", "--wait").good()


@pytest.mark.parametrize("journal", slow_except([False, True], False))
def test_acknowledged_s3_changes_survive_a_power_cut(journal: bool) -> None:
    with machine() as box, s3(box) as client:
        expected: dict[str, bytes] = {}
        for number in range(50):
            key = f"object-{number % 30}"
            expected[key] = os.urandom(5 << 20 if number == 25 else 10 * number**2)
            client.put_object(Bucket="files", Key=key, Body=expected[key])
        client.delete_object(Bucket="files", Key="object-3")
        del expected["object-3"]
        reboot(box, journal=journal)
        keys = [entry["Key"] for entry in client.list_objects_v2(Bucket="files").get("Contents", ())]
        assert sorted(keys) == sorted(expected)
        assert all(client.get_object(Bucket="files", Key=key)["Body"].read() == expected[key] for key in keys)
        assert WARNING not in box.hw("logs", "server").out


@pytest.mark.slow
def test_without_syncs_only_an_unclean_stop_is_an_incident() -> None:
    with machine() as box, s3(box, fsync=False) as client:
        client.put_object(Bucket="files", Key="kept", Body=b"1")
        box.hw("down").good()
        reboot(box)
        assert client.get_object(Bucket="files", Key="kept")["Body"].read() == b"1"
        assert WARNING not in box.hw("logs", "server").out

        reboot(box)
        wait_for(
            lambda: any(WARNING in fault["text"] for fault in Client(box.home).platform()["faults"]), "the incident"
        )
