"""A mail server and an HTTP server on the loopback interface, which keep what they are sent.

    with mail_server() as server:       # server.port, server.mails
    with http_server() as server:       # server.url, server.posts

To inject failures, set `refusals`: each attempt consumes one before any request succeeds.
"""

import base64
import json
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from email import message_from_bytes
from email.message import EmailMessage
from email.policy import default
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple


class Mail(NamedTuple):
    """A received mail."""

    sender: str
    to: list[str]
    message: EmailMessage


class MailServer(socketserver.ThreadingTCPServer):
    """The part of SMTP that clients without encryption need."""

    allow_reuse_address = daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Session)
        self.port = self.server_address[1]
        self.mails: list[Mail] = []
        self.mechanism = "PLAIN"
        self.quit_reply = "221 bye"
        self.logins: list[str] = []
        self.refusals: list[str] = []  # replies to RCPT
        self.busy: list[str] = []  # replies to MAIL
        self.unknown: set[str] = set()  # addresses
        self.attempts: list[str] = []  # the addresses of all mails, also refused ones


class _Session(socketserver.StreamRequestHandler):
    server: MailServer

    def _say(self, text: str) -> None:
        self.wfile.write(f"{text}\r\n".encode())

    def _credentials(self, arguments: str) -> str:
        """Return the credentials in the form of AUTH PLAIN."""
        if arguments != "LOGIN":
            return base64.b64decode(arguments.rsplit(maxsplit=1)[-1]).decode()
        credentials = ""
        for prompt in (b"Username:", b"Password:"):
            self._say(f"334 {base64.b64encode(prompt).decode()}")
            credentials += "\0" + base64.b64decode(self.rfile.readline()).decode()
        return credentials

    def handle(self) -> None:
        sender, to = "", list[str]()
        self._say("220 here")
        while line := self.rfile.readline().decode().strip():
            word, _, rest = line.partition(" ")
            address = rest.partition("<")[2].partition(">")[0]
            if word.upper() == "RCPT":
                self.server.attempts.append(address)
            match word.upper():
                case "EHLO":
                    self._say(f"250-here\r\n250 AUTH {self.server.mechanism}")
                case "AUTH":
                    self.server.logins.append(self._credentials(rest))
                    self._say("235 welcome")
                case "MAIL" if self.server.busy:
                    self._say(self.server.busy.pop(0))
                case "MAIL":
                    sender, to = address, []
                    self._say("250 ok")
                case "RCPT" if self.server.refusals:
                    self._say(self.server.refusals.pop(0))
                case "RCPT" if address in self.server.unknown:
                    self._say("550 no such mailbox")
                case "RCPT":
                    to.append(address)
                    self._say("250 ok")
                case "DATA":
                    self._say("354 go on")
                    lines = list(iter(self.rfile.readline, b".\r\n"))
                    message = message_from_bytes(b"".join(lines), policy=default)
                    assert isinstance(message, EmailMessage)
                    self.server.mails.append(Mail(sender, to, message))
                    self._say("250 kept")
                case "RSET":
                    self._say("250 ok")
                case "QUIT":
                    self._say(self.server.quit_reply)
                    return
                case _:
                    self._say("502 what?")


class Post(NamedTuple):
    """One request."""

    path: str
    headers: dict[str, str]
    body: Any


class HttpServer(ThreadingHTTPServer):
    """Takes any POST or GET."""

    def __init__(self, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), _Request)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.posts: list[Post] = []
        self.refusals: list[int] = []  # status codes
        self.pings: list[str] = []  # the paths of GET requests
        self.ping_reply = b""
        self.filtered: list[bytes] = []  # a POST that contains one of these is refused, and not recorded

    def alerts(self, path: str = "/") -> list[tuple[str, str]]:
        """The kind and subject of each entry that was posted to this path."""
        return [(item["kind"], item["unit"]) for post in self.posts if post.path == path for item in post.body["items"]]


class _Request(BaseHTTPRequestHandler):
    server: HttpServer

    def do_GET(self) -> None:
        self.server.pings.append(self.path)
        self.send_response(200 if self.server.ping_reply else 204)
        self.end_headers()
        self.wfile.write(self.server.ping_reply)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if any(word in body for word in self.server.filtered):
            self.send_error(400)
            return
        content = body.decode() if self.headers["Content-Type"].startswith("text/") else json.loads(body)
        self.server.posts.append(Post(self.path, dict(self.headers), content))
        status = self.server.refusals.pop(0) if self.server.refusals else 200
        self.send_response(status)
        if status == 429:
            self.send_header("Retry-After", "7")
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Length", "7")
        self.end_headers()
        self.wfile.write(b"thanks\n")

    def log_message(self, *_: Any) -> None:
        """Suppress the access log."""


@contextmanager
def mail_server() -> Iterator[MailServer]:
    with MailServer() as server, _serving(server):
        yield server


@contextmanager
def http_server(port: int = 0) -> Iterator[HttpServer]:
    with HttpServer(port) as server, _serving(server):
        yield server


@contextmanager
def _serving(server: socketserver.BaseServer) -> Iterator[None]:
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
    thread.start()
    try:
        yield
    finally:
        server.shutdown()
        thread.join()
