"""Headless Firefox, for a few cross-browser tests of the console.

Playwright drives only its own Firefox build, so this uses WebDriver BiDi (JSON over a WebSocket) with the system's.

    with firefox() as browser:
        browser.open(url)
        browser.until("document.querySelector('h1')?.textContent === 'Units'")
"""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from websockets.sync.client import ClientConnection, connect

from support.debian_programs import missing_for, unpacked
from support.waiting import wait_for

START_S = 120
ANSWER_S = 60


class Firefox:
    """One tab, and the errors that its pages have logged."""

    def __init__(self, line: ClientConnection) -> None:
        self._line, self._count = line, 0
        self.errors: list[str] = []
        self._call("session.new", capabilities={})
        self._call("session.subscribe", events=["log.entryAdded"])
        self._tab = self._call("browsingContext.getTree")["contexts"][0]["context"]

    def open(self, url: str) -> None:
        self._call("browsingContext.navigate", context=self._tab, url=url, wait="complete")

    def run(self, script: str) -> Any:
        """Evaluate an expression in the page to a string, number or boolean."""
        context = {"context": self._tab}
        result = self._call("script.evaluate", expression=script, target=context, awaitPromise=True)
        assert result["type"] == "success", result["exceptionDetails"]["text"]
        return result["result"].get("value")

    def until(self, condition: str) -> None:
        """Wait until an expression is true."""
        wait_for(lambda: self.run(f"Boolean({condition})"), condition)

    def _call(self, method: str, **params: Any) -> Any:
        self._count += 1
        self._line.send(json.dumps({"id": self._count, "method": method, "params": params}))
        while True:
            answer = json.loads(self._line.recv(ANSWER_S))
            if answer["type"] == "event":
                if answer["params"]["level"] == "error":
                    self.errors.append(str(answer["params"]["text"]))
            elif answer["id"] == self._count:
                assert answer["type"] == "success", answer
                return answer["result"]


@contextmanager
def firefox() -> Iterator[Firefox]:
    """Firefox with a profile of its own; skips the test where there is none."""
    program, environment = shutil.which("firefox-esr"), dict(os.environ)
    if program is None:
        folder = unpacked("firefox-esr", *missing_for("firefox-esr"))
        program = str(folder / "usr/lib/firefox-esr/firefox-esr")
        environment["LD_LIBRARY_PATH"] = ":".join(str(directory) for directory in folder.glob("usr/lib/*-linux-gnu"))
    with TemporaryDirectory() as home:
        command = [program, "--headless", "--no-remote", "--profile", home, "--remote-debugging-port", "0"]
        log = Path(home, "log")
        with log.open("w") as output:
            process = subprocess.Popen(command, env={**environment, "HOME": home}, stdout=output, stderr=output)
        try:
            address = re.compile(r"listening on (ws://\S+)")
            wait_for(
                lambda: address.search(log.read_text()) or process.poll() is not None, "Firefox", timeout_s=START_S
            )
            match = address.search(log.read_text())
            assert match, log.read_text()
            with connect(f"{match[1]}/session", max_size=None) as line:
                yield Firefox(line)
        finally:
            process.terminate()
            process.wait()
