"""`hw console` and its tokens on the command line, and `console:` in platform.yaml."""

from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

import msgspec

from headworks.client import Client
from support.cli import site
from support.ports import free_port
from support.waiting import wait_for


def role_of(port: int, token: str) -> str:
    """Return the role of a token, or an empty string while the console does not respond."""
    request = Request(f"http://127.0.0.1:{port}/session", headers={"Authorization": f"Bearer {token}"})
    try:
        with build_opener(ProxyHandler({})).open(request, timeout=60) as answer:
            return str(msgspec.json.decode(answer.read())["role"])
    except HTTPError as error:
        with error:
            return "stranger" if error.code == 401 else ""
    except OSError:
        return ""


def test_the_console_starts_with_the_platform_and_tokens_are_made_listed_and_removed() -> None:
    port = free_port()
    with site(in_process=True) as here:
        here.up(f"console: 127.0.0.1:{port}\ntasks:\n  greet: {{command: [echo, hello]}}\n")
        alice, wall = (
            Client(here.home).call("POST", "/v1/console/access", {"name": name, "role": role})["secret"]
            for name, role in (("alice", "operator"), ("wall", "viewer"))
        )
        assert wait_for(lambda: role_of(port, alice), "the console") == "operator"
        assert wait_for(lambda: role_of(port, wall), "an answer") == "viewer"
        assert here.hw("console").good().out.startswith(f"http://127.0.0.1:{port}/#/login/")
        listed = here.hw("console", "tokens").good().out
        assert "alice" in listed and "wall" in listed and alice not in listed
        here.hw("console", "rm", "alice").good()
        assert here.hw("console", "tokens", "-o", "name").good().out.split() == ["wall"]
