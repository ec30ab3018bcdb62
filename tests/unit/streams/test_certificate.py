"""`hw validate` and the broker detect certificates that clients would reject."""

import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.config.building.host_checks import Checks
from headworks.config.loading import load, validate
from headworks.errors import Refused
from headworks.streams.certificate import valid_until
from support.ports import own_folder

PLATFORM = """
version: 2
platform: p
broker:
  listen: 127.0.0.1:9093
  tls: {certificate: CERTIFICATE, key: KEY}
  users: {central: {password: "${file:secret}", read: "plc.*"}}
"""
DAY_S = 24 * 3600


@pytest.fixture(scope="module")
def folder() -> Iterator[Path]:
    """Certificates by name: `good` for 90 days, `short` for 3, `old`, and `client` for clients only."""
    directory = own_folder()
    for name, days, use in (("good", 90, ""), ("short", 3, ""), ("old", -1, ""), ("client", 90, "clientAuth")):
        _openssl(directory, "req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
                 "-subj", "/CN=plant", "-keyout", f"{name}.key", "-out", "request")  # fmt: skip
        (directory / "more").write_text(f"extendedKeyUsage={use}\n" if use else "subjectAltName=DNS:plant\n")
        _openssl(directory, "x509", "-req", "-in", "request", "-signkey", f"{name}.key", "-days", str(days),
                 "-extfile", "more", "-out", f"{name}.pem")  # fmt: skip
    (directory / "secret").touch(mode=0o600)
    (directory / "secret").write_text("hunter2")
    yield directory
    shutil.rmtree(directory, ignore_errors=True)


def _openssl(folder: Path, *words: str) -> None:
    subprocess.run(["openssl", *words], cwd=folder, check=True, capture_output=True)


def test_certificate_expiry_is_read(folder: Path) -> None:
    left_s = valid_until(f"{folder}/good.pem", f"{folder}/good.key") - time.time()
    assert 89 * DAY_S < left_s <= 90 * DAY_S


@pytest.mark.parametrize(
    ("certificate", "key", "told"),
    [
        ("old.pem", "old.key", "it has expired"),
        ("client.pem", "client.key", "unsuitable certificate purpose"),
        ("good.pem", "old.key", "does not match the certificate"),
        ("none.pem", "good.key", "file not found"),
        ("secret", "good.key", "cannot use the certificate"),
    ],
)
def test_certificates_that_clients_would_reject_are_refused(
    folder: Path, certificate: str, key: str, told: str
) -> None:
    with pytest.raises(Refused, match=told):
        valid_until(f"{folder}/{certificate}", f"{folder}/{key}")


def test_a_configuration_with_an_unusable_certificate_is_refused(folder: Path) -> None:
    checks = Checks(machine=True, home=str(folder))

    def written(name: str) -> Path:
        text = PLATFORM.replace("CERTIFICATE", f"{name}.pem").replace("KEY", f"{name}.key")
        (folder / "platform.yaml").write_text(text)
        return folder / "platform.yaml"

    (mistake,) = validate(written("old"), checks=checks)
    assert "has expired" in mistake.message
    (warning,) = load(written("short"), checks=checks).warnings
    assert "expires in 2 days" in warning.message
    assert not load(written("good"), checks=checks).warnings
