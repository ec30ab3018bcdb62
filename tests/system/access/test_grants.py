"""Grants on one server: app scope, redaction, authorship, and revocation during a request."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from headworks.client import Client, calls
from headworks.client.grant import acting_as, identify, shell_user, wait_until_ended
from headworks.errors import Denied, NotFound, Unavailable
from headworks.foundation.redact import digest_of
from headworks.home import Layout
from support.cli import Site, site
from support.edge_nodes import deploy
from support.grants import add_key, call_as, public_key
from support.waiting import wait_for

SECRET = "value-of-the-secret"
UNITS = """services:
  NAME:
    command: [sh, -c, "echo NAME has $A; exec sleep 1000"]
    env: {A: "${secret:NAME}", B: "${secret:common}", COLOUR: green}
    labels: {tier: front}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with pytest.MonkeyPatch.context() as patch, site(in_process=True) as here:
        patch.setenv("HEADWORKS_AUTHORIZED_KEYS", str(here.root / "authorized_keys"))
        here.up("services:\n  web: {command: [sleep, '1000'], description: ledger}\n")
        for name in ("web", "ledger", "common", "spare"):
            Client(here.home).call("PUT", f"/v1/secrets/{name}", {"value": f"{SECRET}-{name}"})
        deploy(here, "shop", UNITS.replace("NAME", "web")).good()
        deploy(here, "shop2", UNITS.replace("NAME", "ledger")).good()
        Client(here.home).ask("start", ["ledger"], id="foreign")
        wait_for(lambda: SECRET in here.hw("logs", "shop/web").out, "the output")
        yield here


@pytest.fixture(scope="module")
def deployer(here: Site) -> str:
    return add_key(here, "ann", "deployer", "--app", "shop", "--expires", "90d")


@pytest.mark.parametrize(
    "path",
    [
        "apps", "apps/shop/releases", "events", "events?about=shop", "events?about=web", "logs?name=web", "logs/web",
        "requests?all=1", "secrets", "units", "units?node=every&label=tier=front", "units?name=w", "units/web",
        "why/web",
    ],
)  # fmt: skip
def test_responses_show_only_the_app(here: Site, deployer: str, path: str) -> None:
    text = json.dumps(call_as(here, deployer, "GET", f"/v1/{path}"))
    assert "shop" in text
    assert [word for word in ("ledger", "shop2", "main/", "spare", SECRET) if word in text] == []


@pytest.mark.parametrize(
    "path",
    [
        "apps/shop2/releases", "apps/main/build-log", "events?about=main/web", "logs", "logs?name=web&name=main/web",
        "logs?name=web&run=main/web%231", "logs/shop/../main/web", "requests/foreign", "units?app=shop2&app=shop",
        "units?name=*", "units/shop2/ledger", "usage/main/web", "why/main/web",
    ],
)  # fmt: skip
def test_reading_other_apps_is_refused(here: Site, deployer: str, path: str) -> None:
    with pytest.raises(Denied, match="limited to the app shop"):
        call_as(here, deployer, "GET", f"/v1/{path}")


def test_hints_and_results_mention_no_other_unit(here: Site, deployer: str) -> None:
    with pytest.raises(NotFound) as caught:
        call_as(here, deployer, "GET", "/v1/units/ledge")
    assert "ledger" not in caught.value.hint
    assert call_as(here, deployer, "GET", "/v1/requests/foreign/targets")["targets"] == []


@pytest.mark.parametrize(
    "fields",
    [
        {"targets": ["web", "main/web"]}, {"app": "shop2"}, {"args": {"everything": True}},
        {"targets": ["web"], "id": "foreign"}, {"targets": ["web"], "verb": "stop"},
    ],
)  # fmt: skip
def test_requests_beyond_the_grant_are_refused(here: Site, deployer: str, fields: dict[str, object]) -> None:
    before = Client(here.home).requests()["requests"]
    with pytest.raises(Denied):
        call_as(here, deployer, "POST", "/v1/requests", {"verb": "restart", **fields})
    assert len(Client(here.home).requests()["requests"]) == len(before)


@pytest.mark.parametrize("fields", [{"targets": ["web"]}, {"labels": ["tier=front"]}, {"app": "shop"}])
def test_selectors_are_confined_and_the_author_is_the_grant(
    here: Site, deployer: str, fields: dict[str, object]
) -> None:
    request = call_as(here, deployer, "POST", "/v1/requests?check=1", {"verb": "restart", "by": "root", **fields})
    assert (request["targets"], request["by"]) == (["shop/web"], "ann")


def test_a_deployer_changes_only_the_secrets_of_the_app(here: Site, deployer: str) -> None:
    for method in ("PUT", "DELETE"):
        for name in ("ledger", "common", "spare"):
            with pytest.raises(Denied):
                call_as(here, deployer, method, f"/v1/secrets/{name}", {"value": "x"})
    for name in ("web", "new", "new"):
        call_as(here, deployer, "PUT", f"/v1/secrets/{name}", {"value": f"{SECRET}-{name}"})
    for name in ("acme-account.key", "blog.test.pem"):
        with pytest.raises(Denied):
            call_as(here, deployer, "PUT", f"/v1/secrets/{name}", {"value": "x"})
    call_as(here, deployer, "DELETE", "/v1/secrets/new")
    Client(here.home).call("PUT", "/v1/secrets/new", {"value": "of-the-administrator"})
    with pytest.raises(Denied):
        call_as(here, deployer, "DELETE", "/v1/secrets/new")


def test_only_administrators_see_secrets(here: Site, deployer: str) -> None:
    search = f"/v1/logs?name=shop/web&grep={SECRET[:8]}"
    responder = add_key(here, "rita", "responder")
    assert call_as(here, responder, "GET", search)["lines"] == []
    assert SECRET in call_as(here, shell_user("bob"), "GET", search)["lines"][0]["text"]
    colours = [call_as(here, id, "GET", "/v1/units/shop/web")["spec"]["env"]["COLOUR"] for id in (responder, deployer)]
    assert colours == ["‹redacted›", "green"]


def test_a_link_has_the_role_of_its_grant_and_ends_with_its_key(here: Site) -> None:
    key = add_key(here, "ron", "responder")
    with pytest.raises(Denied):
        call_as(here, key, "POST", "/v1/console/access", {"name": "mine"})
    for requested, role in (("operator", "responder"), ("viewer", "viewer")):
        link = call_as(here, key, "POST", "/v1/console/access", {"role": requested})["secret"]
        session = digest_of(Client(here.home).call("POST", "/v1/console/sessions", {"secret": link})["secret"])
        assert identify(here.home, session)[:2] == ("ron", role)
    assert session[:12] in here.hw("access", "ls").good().out
    login = Client(here.home).events(changes=1, subject=session[:12])["events"][-1]["data"]
    assert (login["action"], login["by"]) == ("login", "ron (console)")
    here.hw("access", "rm", key[:12]).good()
    with pytest.raises(Denied):
        identify(here.home, session)


def test_revocation_ends_long_polls_and_streams(here: Site) -> None:
    key, file = add_key(here, "ida", "admin"), here.root / "authorized_keys"
    assert key in file.read_text()
    Client(here.home).call("PUT", "/v1/values", {"level": 1})
    with ThreadPoolExecutor() as pool:
        poll = pool.submit(call_as, here, key, "GET", "/v1/events?after=0&kind=None&wait=50")
        watcher = pool.submit(wait_until_ended, here.home, key)
        try:
            with acting_as(key):
                stream = calls.stream(str(here.home / Layout.SYSTEM_SOCKET), "/v1/values/watch")
                next(stream)
            assert not watcher.done()
        finally:
            here.hw("access", "rm", "ida").good()
        assert isinstance(poll.exception(), Denied)
    with pytest.raises(Unavailable):
        list(stream)
    assert key not in file.read_text()


def test_a_key_with_shell_access_is_refused(here: Site) -> None:
    (here.folder / "shell.pub").write_text(key := public_key())
    with (here.root / "authorized_keys").open("a") as file:
        file.write(f"{key}\n")
    refused = here.hw("access", "add", "sam", "--role", "viewer", "--key", "shell.pub")
    assert (refused.code, "would bypass the grant" in refused.err) == (7, True)
    assert "sam" not in here.hw("access", "ls", "-o", "name").good().out


def test_why_omits_the_output_of_another_app(here: Site) -> None:
    here.up(
        "services:\n  web: {command: [sh, -c, 'test -e broken || exec sleep 1000; echo private; exit 1'],"
        " restart: never}\n"
    )
    deploy(here, "blog", "services:\n  site: {command: [sleep, '1000'], depends_on: [main/web]}\n").good()
    viewer, client = add_key(here, "vera", "viewer", "--app", "blog"), Client(here.home)
    here.hw("stop", "blog/site").good()
    (here.folder / "broken").touch()
    client.ask("restart", ["main/web"])
    wait_for(lambda: client.why("main/web")["found"] == "failed", "the failure")
    client.ask("start", ["blog/site"])
    wait_for(lambda: "private" in client.why("blog/site")["output"], "the output of the dependency")
    assert "private" not in json.dumps(call_as(here, viewer, "GET", "/v1/why/site"))
