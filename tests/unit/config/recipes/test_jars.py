"""Jars are verified, exported to a package directory, and installed from it."""

import hashlib
import subprocess
from pathlib import Path

import pytest

from headworks.config import Checks
from headworks.config.recipes.jars import Jar
from headworks.config.recipes.pins import PinnedPrograms
from headworks.config.recipes.programs import Programs, resolve_programs
from headworks.errors import Refused, Unavailable
from headworks.operations.services import maven
from headworks.operations.services.packages import install_pinned
from headworks.operations.services.removal import uninstall_if_unused

JAR = f"org.example:server:1.2 4 {hashlib.sha256(b'code').hexdigest()}"


def test_only_intact_jars_are_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home, original = tmp_path / "home", tmp_path / "central" / Jar.parse(JAR).path
    original.parent.mkdir(parents=True)
    original.write_bytes(b"edoc")
    programs = Programs.defaults().model_copy(update={"commands": ["sh"], "jars": [JAR]})
    checks = Checks(machine=True, path="/bin")
    pinned = resolve_programs(programs, PinnedPrograms(), checks)
    assert pinned.version == "1.2"
    assert resolve_programs(programs, pinned, checks) == pinned
    monkeypatch.setenv("HEADWORKS_MAVEN", str(tmp_path / "central"))
    with pytest.raises(Unavailable, match="checksum mismatch"):
        install_pinned(home, pinned, print)
    assert not pinned.is_installed(home)

    original.write_bytes(b"code")
    maven.export(maven.configured_source(), [JAR], tmp_path / "offline", print)
    monkeypatch.delenv("HEADWORKS_MAVEN")
    monkeypatch.setenv("HEADWORKS_PACKAGES", str(tmp_path / "offline"))
    install_pinned(home, pinned, print)
    classpath = Path(subprocess.check_output([pinned.jar_directory(home) / "classpath"], text=True))
    assert [path.read_bytes() for path in classpath.parent.glob("*.jar")] == [b"code"]
    uninstall_if_unused(home, pinned)
    assert not pinned.is_installed(home)


@pytest.mark.parametrize("text", ["", "a:b:1", JAR[:-1], JAR.replace("server", ".."), JAR.replace("1.2", "1/2")])
def test_invalid_entries_are_rejected(text: str) -> None:
    with pytest.raises(Refused):
        Jar.parse(text)
