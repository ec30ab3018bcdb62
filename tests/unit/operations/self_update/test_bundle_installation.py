"""Bad bundles change nothing, and an installation deletes only unneeded versions. tests/release uses real bundles."""

import os
import platform
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from artifacts import libraries
from artifacts.bundle import pack
from artifacts.interpreter import relocate_binary
from headworks.errors import Refused
from headworks.host.platform_versions import Version, Versions, history
from headworks.nodes.setup_files import files_to_send
from headworks.operations.self_update.environment import VersionSource
from headworks.operations.self_update.installation import COMPLETE, INTERPRETER, activate, add_interpreter, stable_path
from support.processes import started


def small_bundle(directory: Path, architecture: str = platform.machine()) -> Path:
    (directory / "tree").mkdir()
    (directory / "tree/boot.sh").write_text('echo "$@"\n')
    pack(directory / "tree", "1.0", architecture, directory / "headworks 1.run")
    return directory / "headworks 1.run"


def refusal(bundle: Path) -> str:
    prefix = bundle.with_name("new") / "prefix"
    result = subprocess.run(["sh", bundle, "--prefix", prefix], capture_output=True, text=True, check=False)
    assert result.returncode == 1 and not prefix.parent.exists()
    return result.stderr


def test_an_intact_bundle_is_accepted(tmp_path: Path) -> None:
    bundle = small_bundle(tmp_path)
    output = subprocess.check_output(["sh", bundle, "--server", "--join", "-"], text=True)
    assert output == f"--bundle {bundle} --join -\n"
    assert VersionSource.read(f"{bundle}[mqtt]").is_bundle
    assert files_to_send(bundle) == [bundle]
    (tmp_path / "boot.sh").touch()
    assert files_to_send(tmp_path) == [tmp_path / "boot.sh", bundle]


@pytest.mark.parametrize("damage", [lambda data: data[:-1], lambda data: data[:-30] + b"12345" + data[-25:]])
def test_a_damaged_bundle_is_refused(damage: Callable[[bytes], bytes], tmp_path: Path) -> None:
    bundle = small_bundle(tmp_path)
    bundle.write_bytes(damage(bundle.read_bytes()))
    assert "truncated or corrupt" in refusal(bundle)
    with pytest.raises(Refused, match="truncated"):
        VersionSource.read(str(bundle))
    with pytest.raises(Refused, match="truncated"):
        files_to_send(bundle)


def test_a_bundle_that_ends_within_its_header_fails(tmp_path: Path) -> None:
    bundle = small_bundle(tmp_path)
    bundle.write_bytes(bundle.read_bytes().partition(b"\ncheck()")[0])
    assert subprocess.run(["sh", bundle], capture_output=True, check=False).returncode


def test_another_architecture_is_refused(tmp_path: Path) -> None:
    assert "built for Linux s390x" in refusal(small_bundle(tmp_path, "s390x"))


def test_an_old_glibc_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(libraries, "GLIBC_MINOR", 999)
    assert "requires glibc 2.999" in refusal(small_bundle(tmp_path))


def test_relocation_preserves_the_offsets_in_a_binary() -> None:
    placeholder = b"/placeholder" * 20
    binary = b"head\0" + placeholder + b"/ssl/certs\0tail"
    relocated = relocate_binary(binary, placeholder)
    assert relocated.startswith(b"head\0/etc/ssl/certs\0") and relocated.index(b"tail") == binary.index(b"tail")


def add_version(prefix: Path, name: str, build: str = "a") -> Path:
    unpacked = prefix / f"unpacked-{name}"
    unpacked.mkdir()
    (unpacked / "build").write_text(build)
    version = prefix / "versions" / name
    version.mkdir(parents=True)
    (version / INTERPRETER).symlink_to(add_interpreter(prefix, unpacked))
    (version / COMPLETE).touch()
    return version


def directories(parent: Path) -> set[str]:
    return {path.name for path in parent.iterdir() if not path.is_symlink()}


def test_old_versions_are_deleted_unless_they_are_in_use(tmp_path: Path) -> None:
    versions = tmp_path / "versions"
    for moment, name in enumerate(["chosen", "busy", "old", "recent", "previous", "partial"]):
        os.utime(add_version(tmp_path, name) / COMPLETE, (moment, moment))
    (versions / "partial" / COMPLETE).unlink()
    (versions / "foreign").mkdir()
    with started(["sh", "-c", "echo; sleep 600; :", f"{versions}/busy/bin/python"], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline()
        activate(versions / "chosen")
    assert directories(versions) == {"chosen", "busy", "recent", "previous", "foreign"}
    activate(add_version(tmp_path, "next"))
    assert directories(versions) == {"next", "chosen", "previous", "foreign"}
    assert (versions / "old").resolve() == versions / "next"


def test_deleted_versions_are_marked_in_the_history(tmp_path: Path) -> None:
    names = ("pruned", "deleted", "previous", "newest")
    for moment, name in enumerate(names):
        directory = add_version(tmp_path, name)
        (directory / "bin").mkdir()
        (directory / "bin/python").touch()
        os.utime(directory / COMPLETE, (moment, moment))
    activate(directory)
    (tmp_path / "versions/deleted/bin/python").unlink()
    versions = tuple(Version(1, name, f"{tmp_path}/versions/{name}/bin/python", "good") for name in names)
    assert [entry["reason"] for entry in history(Versions(1, versions))] == ["no longer installed"] * 2 + [""] * 2


def test_the_interpreter_changes_at_activation_and_keeps_its_path(tmp_path: Path) -> None:
    python = stable_path((add_version(tmp_path, "1", "a") / INTERPRETER).resolve())
    (tmp_path / "python/3.9-a").mkdir()
    second = add_version(tmp_path, "2", "b")
    assert (python / "build").read_text() == "a"
    activate(second)
    assert (python / "build").read_text() == "b"
    assert directories(python.parent) == {f"{python.name}-b", "3.9-a"}
