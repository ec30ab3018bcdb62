"""Services stay up while they are updated: on a real platform, with real kills."""

import os
import signal
import sys
from pathlib import Path
from typing import Any

from headworks.host.boot_client_blocking import send_request
from headworks.host.boot_process import start_boot, stop_boot
from headworks.model.specs import Probe, Ready, UnitSpec
from support.platform import Platform, running, service
from support.ports import free_port
from support.waiting import wait_for


def _pids(platform: Platform, name: str) -> dict[str, int | None]:
    return {
        f"{name}.{instance['instance']}": instance["pid"]
        for instance in platform.get("/v1/units")["units"]
        if instance["name"] == name
    }


def _until_stopped(platform: Platform, name: str) -> Any:
    def stopped() -> Any:
        instance = platform.instance(name)
        return instance if instance["update"] == "stopped" and instance["ready"] else None

    return wait_for(stopped, f"the update of {name} to be stopped")


def test_a_broken_change_affects_one_instance_and_the_others_keep_their_definition(tmp_path: Path) -> None:
    with running(tmp_path) as platform:
        platform.apply(service("web", ["sleep", "1001"], instances=3), digest="good")
        for number in (1, 2, 3):
            platform.until_found(f"main/web.{number}", "ready")
        before = _pids(platform, "web")
        platform.apply(service("web", ["sh", "-c", "exit 3"], instances=3), digest="broken")
        second = _until_stopped(platform, "main/web.2")
        assert "main/web.3 failed with the new configuration: exited with status 3" in second["update_reason"]
        assert not second["ok"]
        after = _pids(platform, "web")
        assert (after["web.1"], after["web.2"]) == (before["web.1"], before["web.2"])

        platform.kill_system()
        os.kill(before["web.2"] or 0, signal.SIGKILL)  # it restarts unchanged
        wait_for(lambda: _pids(platform, "web")["web.2"] not in (None, before["web.2"]), "another run of web.2")
        assert Path(f"/proc/{_pids(platform, 'web')['web.2']}/cmdline").read_bytes() == b"sleep\x001001\0"

        stop_boot(tmp_path)
        start_boot(tmp_path)
        for name in ("main/web.1", "main/web.2"):
            assert Path(f"/proc/{_until_stopped(platform, name)['pid']}/cmdline").read_bytes() == b"sleep\x001001\0"
        why = platform.get("/v1/why/main/web.2")
        assert any("main/web.3 failed" in text for text in why["because"])

        platform.apply(service("web", ["sleep", "1002"], instances=3), digest="mended")
        for number in (1, 2, 3):
            wait_for(lambda name=f"main/web.{number}": _is_updated(platform, name), "the update")
        commands = {Path(f"/proc/{pid}/cmdline").read_bytes() for pid in _pids(platform, "web").values()}
        assert commands == {b"sleep\x001002\0"}


SERVER = """
import socket, sys
server, word = socket.socket(fileno=3), sys.argv[1]
while True:
    link, _ = server.accept()
    well = f"GET /{word}/ready".encode() in link.recv(1000) and word != "broken"
    link.sendall(b"HTTP/1.1 " + (b"200 so" if well else b"500 no") + b"\\r\\n\\r\\n")
    link.close()
"""


def _web(word: str, address: str) -> UnitSpec:
    """A service that responds successfully only to requests with its own word."""
    url = f"http://127.0.0.1:{address.rpartition(':')[2]}/{word}/ready"
    return service(
        "web", [sys.executable, "-c", SERVER, word], instances=2, listen={"web": address},
        ready=Ready("http", probe=Probe("http", url)), health=Probe("http", url, every_s=0.1, timeout_s=20.0),
    )  # fmt: skip


def test_each_instance_must_respond_itself_on_a_shared_socket(tmp_path: Path) -> None:
    """The address changes and changes back meanwhile."""
    first, second = f"tcp://127.0.0.1:{free_port()}", f"tcp://127.0.0.1:{free_port()}"
    with running(tmp_path) as platform:
        platform.apply(_web("good", first), digest="1")
        old = [platform.until_found(f"main/web.{number}", "ready")["run"] for number in (1, 2)]
        for digest, address in (("2", first), ("3", second)):
            platform.apply(_web("broken", address), digest=digest)
            both = {first, address}
            wait_for(lambda both=both: set(_addresses(platform)) == both, "the address")  # type: ignore[misc]
            wait_for(lambda: "HTTP 500" in _status(platform, "main/web.2"), "a bad answer")
            other = platform.instance("main/web.1")
            assert (other["run"], other["found"]) == (old[0], "ready"), "asked what it knows, and not replaced"
        platform.apply(_web("good", first), digest="1 again")
        platform.until_found("main/web.2", "ready")
        assert platform.instance("main/web.1")["run"] == old[0]
        wait_for(lambda: _addresses(platform) == [first], "the other address to be given up")

        covers = first.replace("127.0.0.1", "0.0.0.0")
        platform.apply(_web("good", covers), digest="4")
        for number in (1, 2):
            wait_for(lambda name=f"main/web.{number}": _is_updated(platform, name), "the update")
        wait_for(lambda: _addresses(platform) == [covers], "the old address to be given up")


def _status(platform: Platform, name: str) -> str:
    runs = [instance["run"] for instance in platform.get(f"/v1/units/{name}")["instances"]]
    return str(runs[0] and runs[0]["status"])


def _addresses(platform: Platform) -> list[str]:
    """Return the listeners of units, excluding those of the system process."""
    held = send_request(platform.home, "list")["listeners"]
    return [address for name, address in held.items() if name.startswith("main/")]


def _is_updated(platform: Platform, name: str) -> bool:
    instance = platform.instance(name)
    return instance["ready"] and not instance["update"]
