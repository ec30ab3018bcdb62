"""A backup finds the files that the addresses of a stage refer to."""

from pathlib import Path

import pytest

from headworks.config import load
from headworks.operations.backup.config_files import _files_of


@pytest.mark.parametrize(
    "target",
    [
        "kafka://central:9093/raw?security.protocol=SSL&ssl.ca.location=needed",
        "postgresql://db/plant?table=raw&sslrootcert=needed",
        "postgresql://writer:${file:needed}@db/plant?table=raw",
        "https://example.org/in#ca=needed",
    ],
)
def test_tls_and_password_files_are_saved(tmp_path, target):
    (tmp_path / "platform.yaml").write_text(
        f"platform: plant\ntopics: {{raw: {{}}}}\nstages: {{out: {{from: raw, to: '{target}'}}}}"
    )
    unit = load(tmp_path).spec.units["main/out"]
    assert tmp_path / "needed" in map(Path, _files_of(unit, tmp_path / "home", str(tmp_path)))
