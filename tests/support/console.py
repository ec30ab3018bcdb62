"""Sends requests to the console without a browser, as scripts and cross-origin pages would."""

import http.client
import json
import time
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from headworks.model.scheduling.triggers import Cron
from support.platform import Platform


def hourly_later() -> Cron:
    """A trigger for each hour, which does not fire during the tests of one file."""
    return Cron(f"{(time.gmtime().tm_min + 30) % 60} * * * *")


class Answer(NamedTuple):
    """Status, headers and body."""

    status: int
    headers: http.client.HTTPMessage
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)


def call(address: str, method: str, path: str, body: Any = None, **headers: str) -> Answer:
    """One request to the console at this address."""
    connection = http.client.HTTPConnection(address, timeout=60)
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    try:
        connection.request(method, path, None if body is None else json.dumps(body), named)
        response = connection.getresponse()
        return Answer(response.status, response.headers, response.read().decode())
    finally:
        connection.close()


class Console:
    """The console of a platform, which is started if need be."""

    def __init__(self, platform: Platform) -> None:
        self.platform, self.url = platform, platform.start_console()
        self.host = urlsplit(self.url).netloc

    def call(self, method: str, path: str, body: Any = None, **headers: str) -> Answer:
        """One request; `user_agent="x"` is the header `User-Agent`."""
        return call(self.host, method, path, body, **headers)

    def secret(self, role: str = "operator", name: str = "") -> str:
        """The secret of a new login link or token."""
        status, answer = self.platform.call("POST", "/v1/console/access", {"role": role, "name": name})
        assert status == 200, answer
        return str(answer["secret"])

    def log_in(self, role: str = "operator") -> str:
        """The cookie of a new session."""
        answer = self.call("POST", "/session", {"secret": self.secret(role)}, origin=f"http://{self.host}")
        assert answer.status == 200, answer.text
        return answer.headers["set-cookie"].partition(";")[0]
