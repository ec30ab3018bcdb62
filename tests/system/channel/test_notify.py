"""Each message of the systemd notify protocol, from the sending program to the output of `hw`."""

import json
import sys

from headworks.model.specs import Ready, Stop
from headworks.unit import Unit
from headworks.unit.calls import call
from support.channel import speaker
from support.platform import Platform, running, service
from support.waiting import wait_for

PROGRAM = """
import os, socket, sys, time
from headworks import unit

def tell(text):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as line:
        line.connect(os.environ["NOTIFY_SOCKET"].replace("@", "\\0", 1))
        line.send(text.encode())

tell("EXTEND_TIMEOUT_USEC=600000000")
if os.fork():  # as a daemon does: its child is the main process
    os.wait()
    time.sleep(1000)
tell(f"MAINPID={os.getpid()}\\nSTATUS=half way")
for push in unit.pushes():
    unit.value("pid", os.getpid())
    tell(push.data["say"])
"""


def said(platform: Platform, text: str) -> None:
    """Make the program send this message on its notify socket."""
    body = {"targets": ["daemon"], "kind": "say", "data": {"say": text}}
    assert platform.call("POST", "/v1/pushes", body)[0] == 200


def test_the_platform_handles_each_sd_notify_message() -> None:
    """READY, STATUS, WATCHDOG, RELOADING, STOPPING, EXTEND_TIMEOUT_USEC and MAINPID."""
    with running() as platform:
        spec = service(
            "daemon",
            [sys.executable, "-c", PROGRAM],
            ready=Ready(kind="notify", within_s=30),
            stop=Stop(grace_s=600),
            watchdog_s=600,
        )
        platform.apply(spec)
        unit: Unit = speaker(platform, "daemon")
        platform.until_found("main/daemon", "starting")
        said(platform, "READY=1\nSTATUS=all the way")
        pid = wait_for(lambda: unit.read("pid").get("pid"), "the main process to speak").value
        assert platform.until_found("main/daemon", "ready")["pid"] == pid
        wait_for(lambda: json.loads(call(unit.place, "GET", "/v1/self"))["status"] == "all the way")

        said(platform, "RELOADING=1")
        platform.until_found("main/daemon", "reloading")
        platform.kill_system()  # the next process does not mistake the first READY for the second
        platform.until_found("main/daemon", "reloading")
        said(platform, "READY=1")
        platform.until_found("main/daemon", "ready")
        platform.kill_system()
        assert platform.until_found("main/daemon", "ready")["pid"] == pid

        said(platform, "STOPPING=1")
        platform.until_found("main/daemon", "stopping")
        said(platform, "WATCHDOG=trigger")
        wait_for(lambda: platform.instance("daemon")["restarts"] == 1, "another run")
        (event,) = platform.get("/v1/events?kind=WatchdogMissed")["events"]
        assert "triggered its watchdog" in event["text"]
        unit.close()
