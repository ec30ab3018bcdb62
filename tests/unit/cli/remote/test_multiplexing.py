"""A connection is shared only between logins with the same keys. These tests run the real `ssh`, without connecting."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from headworks.cli.remote.multiplexing import NO_SHARING, sharing_options
from support.waiting import wait_for


@pytest.fixture(autouse=True)
def laptop(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with TemporaryDirectory(dir="/tmp") as home:  # the path of a socket must be short
        monkeypatch.setenv("HOME", home)
        monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
        monkeypatch.chdir(home)
        Path("config").touch()
        for name in ("admin", "planner"):
            os.mkdir(name)
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f"{name}/ci.key"], check=True)
        yield


def options(*words: str) -> list[str]:
    return sharing_options(["ssh", "-F", os.path.expanduser("~/config"), *words], "127.0.0.1")


def connection(*words: str) -> str:
    assert "-oControlMaster=auto" in options(*words)
    return next(option for option in options(*words) if option.startswith("-oControlPath="))


def test_a_relative_path_selects_the_connection_of_its_key() -> None:
    connections = []
    for directory in ("admin", "../planner", "../admin"):
        os.chdir(directory)
        connections.append(connection("-i", "ci.key"))
    assert connections[0] == connections[2]
    assert connections[0] != connections[1]


@pytest.mark.parametrize("setting", ["admin/ci.key", "${HOME}/%r/ci.key"])
def test_a_replaced_key_gets_a_new_connection(setting: str) -> None:
    Path("config").write_text(f"User admin\nIdentityFile {setting}\n")
    before = connection()
    Path("admin/ci.key").write_bytes(Path("planner/ci.key").read_bytes())
    assert connection() != before


@pytest.mark.parametrize("setting", ["IdentityFile {}/ci.key", "User {}"])
def test_an_edited_configuration_gets_a_new_connection(setting: str) -> None:
    Path("config").write_text(setting.format("admin"))
    before = connection()
    Path("config").write_text(setting.format("planner"))
    assert connection() != before


@pytest.mark.parametrize("is_configured", [False, True])
def test_other_keys_in_the_agent_get_a_new_connection(is_configured: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    socket = Path("agent").absolute()
    if is_configured:
        Path("config").write_text(f"IdentityAgent {socket}\n")
    else:
        monkeypatch.setenv("SSH_AUTH_SOCK", str(socket))
    connections = set()
    with subprocess.Popen(["ssh-agent", "-D", "-a", socket], stdout=subprocess.DEVNULL) as agent:
        try:
            wait_for(socket.exists, "the agent")
            for argument in ("admin/ci.key", "-D", "planner/ci.key"):
                subprocess.run(["ssh-add", "-q", argument], env={**os.environ, "SSH_AUTH_SOCK": socket}, check=True)
                connections.add(connection())
        finally:
            agent.terminate()
    assert len(connections) == 3


@pytest.mark.parametrize("setting", ["IdentityFile pipe", "IdentityFile %C.key", "PKCS11Provider card.so", "Unknown 1"])
def test_nothing_is_shared_if_the_keys_are_unknown(setting: str) -> None:
    os.mkfifo("pipe")
    Path("config").write_text(setting)
    assert options() == list(NO_SHARING)
