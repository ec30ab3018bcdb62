"""Reading the cluster store's password files, as editors save them."""

from pathlib import Path

import pytest

from headworks.system.cluster.store.store_location import referenced_secrets, with_texts


@pytest.mark.parametrize("end", ["", "\n", "\r\n", "\n\n", "\n   \n"])
def test_empty_lines_are_no_part_of_a_password(tmp_path: Path, end: str) -> None:
    file = tmp_path / "secrets/store"
    file.parent.mkdir()
    file.write_bytes(f"p@ss{end}".encode())
    file.chmod(0o600)
    for reference in ("${secret:store}", f"${{file:{file}}}"):
        address = f"postgresql://plant:{reference}@db/plant"
        assert with_texts(address, referenced_secrets(tmp_path, address)) == "postgresql://plant:p%40ss@db/plant"
