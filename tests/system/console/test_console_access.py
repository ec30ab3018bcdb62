"""Access control of the console, and its protection against cross-origin requests."""

from collections.abc import Iterator

import pytest

from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.console import Console
from support.platform import running, service, task
from support.waiting import wait_for

SECRET = "s3cret-of-the-pump"
SEARCHES = (
    "/api/v1/search?find={}", "/api/v1/logs/main/web?find={}&limit=1", "/api/v1/logs?grep={}",
    "/download/main/web?find={}", "/api/v1/units?filter={}&names=1", "/api/v1/records/readings?key=*{}*&limit=1",
    "/api/v1/records/readings?where=value.x%20contains%20'{}'&limit=1",
)  # fmt: skip


@pytest.fixture(scope="module")
def console() -> Iterator[Console]:
    with running() as platform:
        env = {"API_TOKEN": SECRET, "PORT": "8080"}
        _, about = platform.call("POST", "/v1/topics")
        with connect(about["bootstrap"]) as client:
            client.create_topic("readings", 1, {})
            texts = ("first", SECRET, "8080", "last")
            client.producer().append(
                "readings", [Record(text.encode(), b'{"x": "%s"}' % text.encode()) for text in texts]
            )
        platform.apply(
            service(
                "web",
                ["sh", "-c", "echo token $API_TOKEN port $PORT; exec sleep 1000"],
                env=env,
                description=f"Has {SECRET} and 8080",
            ),
            task("greet", ["true"]),
        )
        platform.until_found("main/web", "ready")
        yield Console(platform)


def test_without_a_login_only_the_empty_page_is_served(console: Console) -> None:
    page = console.call("GET", "/")
    assert page.status == 200
    assert "<title>Headworks</title>" in page.text
    for path in ("/session", "/api/v1/units", "/download/main/web"):
        answer = console.call("GET", path)
        assert (answer.status, answer.json["code"]) == (401, "log_in")
    refused = console.call("GET", "/api/v1/units", authorization="Bearer nonsense")
    assert refused.status == 401


def test_a_link_logs_in_once(console: Console) -> None:
    secret, origin = console.secret(), f"http://{console.host}"
    first = console.call("POST", "/session", {"secret": secret}, origin=origin)
    assert first.status == 200
    cookie = first.headers["set-cookie"]
    assert {"HttpOnly", "SameSite=strict"} <= {part.strip() for part in cookie.split(";")}
    assert secret not in cookie
    assert console.call("GET", "/api/v1/units", cookie=cookie.partition(";")[0]).status == 200
    again = console.call("POST", "/session", {"secret": secret}, origin=origin)
    assert (again.status, again.json["code"]) == (403, "bad_token")


def test_a_session_ends_with_logging_out_and_stays_on_https(console: Console) -> None:
    origin = f"https://{console.host}"  # as behind a proxy
    cookie = console.call("POST", "/session", {"secret": console.secret()}, origin=origin).headers["set-cookie"]
    cookie, *attributes = cookie.split("; ")
    assert "Secure" in attributes
    assert console.call("GET", "/session", cookie=cookie).status == 200
    assert console.call("DELETE", "/session", cookie=cookie, origin=origin).status == 200
    assert console.call("GET", "/session", cookie=cookie).status == 401  # also for a copy of the cookie


def test_cross_site_requests_are_refused(console: Console) -> None:
    cookie, ask = console.log_in(), {"verb": "restart", "targets": ["web"]}
    foreign = console.call("POST", "/api/v1/requests", ask, cookie=cookie, origin="http://evil.example")
    assert (foreign.status, foreign.json["code"]) == (403, "bad_origin")
    for origin in ("null", "http://[", "http://127.0.0.1:1"):
        assert console.call("POST", "/api/v1/requests", ask, cookie=cookie, origin=origin).status == 403
    silent = console.call("POST", "/api/v1/requests", ask, cookie=cookie)
    assert (silent.status, silent.json["code"]) == (403, "bad_origin")
    rebound = console.call("GET", "/api/v1/units", cookie=cookie, host="evil.example")
    assert (rebound.status, rebound.json["code"]) == (400, "bad_host")
    upgrade = {"connection": "Upgrade", "upgrade": "websocket", "sec_websocket_version": "13"}
    key = "dGhlIHNhbXBsZSBub25jZQ=="
    socket = console.call("GET", "/live", cookie=cookie, origin="http://evil.example", sec_websocket_key=key, **upgrade)
    assert socket.status == 403
    stranger = console.call("GET", "/live", origin=f"http://{console.host}", sec_websocket_key=key, **upgrade)
    assert stranger.status == 403
    assert console.call("GET", "/live", cookie=cookie, sec_websocket_key=key, **upgrade).status == 403  # no Origin
    assert console.platform.instance("main/web")["run"] == "main/web#1"


def test_cookies_and_tokens_of_other_programs_log_no_user_out(console: Console) -> None:
    cookie = console.log_in()
    for other in ('settings={"a": 1, "b": 2}', "name=two words", "flag", 'open="'):
        assert console.call("GET", "/session", cookie=f"{other}; {cookie}; {other}").status == 200
    assert console.call("GET", "/session", cookie=cookie, authorization="Bearer of-the-proxy").status == 200
    assert console.call("GET", "/session", authorization="Bearer of-the-proxy").status == 401


def test_each_forwarded_port_has_a_cookie_of_its_own(console: Console) -> None:
    names = set()
    for host in ("localhost:9001", "localhost:9002"):
        answer = console.call("POST", "/session", {"secret": console.secret()}, host=host, origin=f"http://{host}")
        names.add(answer.headers["set-cookie"].partition("=")[0])
    assert len(names) == 2


def test_read_requests_change_nothing(console: Console) -> None:
    answer = console.call("GET", "/api/v1/requests?verb=restart&targets=web", cookie=console.log_in())
    assert answer.json["schema"] == "hw.requests/1"
    for path in ("/", "/live", "/download/main/web"):
        assert console.call("POST", path, {}, origin=f"http://{console.host}").status in (404, 405)


def test_viewers_have_read_only_access(console: Console) -> None:
    cookie, ask = console.log_in("viewer"), {"verb": "stop", "targets": ["web"]}
    assert console.call("GET", "/api/v1/units", cookie=cookie).status == 200
    answer = console.call("POST", "/api/v1/requests", ask, cookie=cookie, origin=f"http://{console.host}")
    assert (answer.status, answer.json["code"]) == (403, "viewer")


def test_browsers_reach_only_part_of_the_api(console: Console) -> None:
    cookie, origin = console.log_in(), f"http://{console.host}"
    for path in ("/api/v1/store/user/x", "/api/v1/console/access", "/api/v1/units/../store", "/api/v1/debug/state"):
        assert console.call("GET", path, cookie=cookie).status == 404
    assert console.call("POST", "/api/v1/console/access", {}, cookie=cookie, origin=origin).status == 404


def test_a_token_identifies_its_user_and_works_until_removed(console: Console) -> None:
    token = f"Bearer {console.secret('operator', 'alice')}"
    answer = console.call("POST", "/api/v1/requests", {"verb": "run", "targets": ["greet"]}, authorization=token)
    assert (answer.status, answer.json["by"]) == (202, "alice (console)")
    events = console.platform.get("/v1/events?kind=Requested")["events"]
    assert "alice (console)" in events[-1]["text"]
    console.platform.call("DELETE", "/v1/console/access/alice")
    wait_for(lambda: console.call("GET", "/api/v1/units", authorization=token).status == 401, "the token to be refused")


def test_secrets_reach_no_browser(console: Console) -> None:
    cookie = console.log_in()
    unit = console.call("GET", "/api/v1/units/main/web", cookie=cookie)
    assert unit.json["spec"]["env"] == {"API_TOKEN": "‹redacted›", "PORT": "8080"}
    output = console.call("GET", "/api/v1/logs/main/web", cookie=cookie)
    assert [line["text"] for line in output.json["lines"]] == ["token ‹redacted› port 8080"]
    assert console.call("GET", "/download/main/web", cookie=cookie).text == "token ‹redacted› port 8080\n"
    for path in ("units", "events", "why/web", "platform", "problems", "requests"):
        assert SECRET not in console.call("GET", f"/api/v1/{path}", cookie=cookie).text


@pytest.mark.parametrize("search", SEARCHES)
def test_a_search_leaks_no_part_of_a_secret(console: Console, search: str) -> None:
    """The matches, their count and the end position equal those for a string that occurs nowhere."""
    cookie = console.log_in("viewer")

    def found(text: str) -> str:
        answer = console.call("GET", search.format(text), cookie=cookie)
        assert answer.status == 200, answer.text
        return answer.text

    assert found(SECRET[:4]) == found("nowhere")
    assert found("8080") != found("nowhere")


def test_a_record_is_downloaded_as_the_page_shows_it(console: Console) -> None:
    answer = console.call("GET", "/api/v1/records/readings/0/1", cookie=console.log_in("viewer"))
    assert answer.text == '{"x": "‹redacted›"}'


def test_the_page_forbids_external_resources_and_framing(console: Console) -> None:
    policy = console.call("GET", "/").headers["content-security-policy"]
    assert "default-src 'none'" in policy
    assert "frame-ancestors 'none'" in policy
    assert "unsafe" not in policy


def test_sessions_outlive_the_console_and_the_system_process(console: Console) -> None:
    cookie = console.log_in()
    console.platform.kill_system()

    def works() -> bool:
        return console.call("GET", "/api/v1/units", cookie=cookie).status == 200

    wait_for(works, "an answer after the system process was killed")


def test_an_on_demand_console_restarts_after_an_update(console: Console) -> None:
    """Sessions are kept."""
    cookie, note = console.log_in(), console.platform.home / "runtime/console/code"
    note.write_text("older")
    console.platform.kill_system()
    wait_for(lambda: note.read_text() != "older", "a new console")
    assert Console(console.platform).call("GET", "/api/v1/units", cookie=cookie).status == 200
