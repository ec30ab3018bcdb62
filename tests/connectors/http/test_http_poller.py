"""The poller against APIs with pages, redirects, compression and OAuth."""

import base64
import gzip
import json
import ssl
import zlib
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest

from headworks.errors import Refused, Unavailable
from support.kafka_cluster import make_certificates
from support.routes import source_at
from support.scripted_server import Seen, response, scripted

ROWS = [{"id": number} for number in range(1, 251)]


def poll(address: str) -> tuple[list[Any], str]:
    """The records and the warning of one poll."""
    with closing(source_at(address + "&every=1h")) as source:
        records = source.receive(0)
        while source._poll and not source.warning:
            records += source.receive(0)
        return [json.loads(record.value) for record in records], source.warning


def paged_api(request: Seen) -> bytes:
    url = urlsplit(request.path)
    query = dict(parse_qsl(url.query))
    start = int(query.get("at", "0").removeprefix("c+/")) + 100 * (int(query.get("page", 1)) - 1)
    rows, end = ROWS[start : start + 100], start + 100
    link = f"{url.path}?at={end}" if end < len(ROWS) else None
    if url.path == "/github":
        links = f'</github?at=0>; rel="first"; title="a, <b>; c", <http://{request.headers["Host"]}{link}>; rel="next"'
        return response(rows, Link=links) if link else response(rows)
    bodies = {
        "/django": {"results": rows, "next": link},
        "/odata": {"value": rows} | ({"@odata.nextLink": link} if link else {}),
        "/slack": {"data": {"rows": rows}, "meta": {"cursor": f"c+/{end}" if link else ""}},
        "/stripe": {"data": rows, "has_more": bool(link)},
    }
    return response(bodies.get(url.path, rows))


@pytest.mark.parametrize(
    "address",
    [
        "github#",
        "django#items=results&next=next",
        "odata#items=value&next=@odata.nextLink",
        "slack?limit=100#items=data.rows&next=meta.cursor&cursor=at",
        "stripe#items=data&next=data.-1.id&cursor=at",
        "plain#page=page",
        "plain#offset=at",
    ],
)
def test_all_pages_are_read_on_one_connection(address: str) -> None:
    with scripted(paged_api) as (url, requests):
        assert poll(f"{url}/{address}&header.X-Tenant=a%2Cb&header.accept=text/json") == (ROWS, "")
    assert len({request.port for request in requests}) == 1
    assert {(seen.headers["X-Tenant"], *seen.headers.get_all("Accept")) for seen in requests} == {("a,b", "text/json")}


@pytest.mark.parametrize(
    ("address", "count", "warning"),
    [
        ("github#pages=2", 200, "incomplete after page 2: there are more pages"),
        ("github#pages=3", 250, ""),
        ("github#next=none", 100, ""),
        ("django#", 1, "`next` announces another page"),
        ("stripe#items=data&next=typo", 100, "`has_more` announces another page"),
        ("plain#page=typo", 100, "the same page again"),
        ("django#items=typo&next=next", 1, "malformed"),
    ],
)
def test_an_incomplete_poll_is_reported(address: str, count: int, warning: str) -> None:
    with scripted(paged_api) as (url, _):
        records, doubt = poll(f"{url}/{address}")
    assert len(records) == count and warning in doubt and bool(doubt) == bool(warning)


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({"_links": {"next": {"href": "/2"}}}, "_links.next"),
        ({"meta": {"pagination": {"hasNextPage": True}}}, "meta.pagination.hasNextPage"),
        ({"response_metadata": {"next_cursor": ""}, "links": {"next": None}, "shift": {"next": "night"}}, ""),
    ],
)
def test_nested_pagination_is_reported(body, field):
    with scripted(lambda _: response(body)) as (url, _):
        _, warning = poll(f"{url}/#")
    assert f"`{field}` announces" in warning if field else not warning


def test_a_failed_poll_disconnects_its_devices_until_the_next_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.connectors.http.runtime.poller.RETRY_S_MAX", 0.0)
    responses = [response(status=503), response([1])]
    with scripted(lambda _: responses.pop(0)) as (url, _), closing(source_at(f"{url}/#every=1h")) as source:
        assert not source.receive(0) and "503" in source.status().outage
        assert source.receive(0) and not source.status().outage
        assert source.status().poll_s == 3600


def test_a_failed_page_is_retried_and_reported_until_the_poll_is_complete(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.connectors.http.runtime.poller.RETRY_S_MAX", 0.0)
    failures = [b"", response(status=503)] * 2  # the first is sent on a reused connection, and retried at once

    def respond(request: Seen) -> bytes:
        return failures.pop(0) if "at=100" in request.path and failures else paged_api(request)

    with scripted(respond) as (url, _), closing(source_at(f"{url}/github#every=1h")) as source:
        steps = [(len(source.receive(0)), "incomplete after page 1" in source.warning) for _ in range(5)]
    assert steps == [(100, False), (0, True), (0, True), (100, True), (50, False)] and not source.warning


@pytest.mark.parametrize(
    "refer", [lambda url: response([1], Link=f"<{url}>; rel=next"), lambda url: response(status=302, Location=url)]
)
def test_credentials_stay_within_the_origin(refer: Callable[[str], bytes]) -> None:
    with scripted(lambda _: response([2])) as (other, leaked):
        links = {"/near": "/last", "/far": f"{other}/last", "/relative": other.removeprefix("http:"), "/loop": "/loop"}
        with scripted(lambda seen: refer(links[seen.path]) if seen.path in links else response([2])) as (url, requests):
            records, doubt = poll(f"{url}/near#token=s3cret")
            assert (records[-1], doubt, requests[-1].headers["Authorization"]) == (2, "", "Bearer s3cret")
            assert all("another origin" in poll(f"{url}/{path}#token=s3cret")[1] for path in ("far", "relative"))
            assert poll(f"{url}/loop#")[1]
    assert not leaked


def test_gzip_is_decoded_within_the_limit() -> None:
    bodies = {"/": gzip.compress(json.dumps(ROWS).encode()), "/bomb": gzip.compress(bytes(20 << 20)), "/bad": b"[1]"}
    with scripted(lambda request: response(bodies[request.path], Content_Encoding="gzip")) as (url, _):
        assert poll(f"{url}/#") == (ROWS, "")
        assert "exceeds 4,194,304 bytes" in poll(f"{url}/bomb#")[1] and "corrupt" in poll(f"{url}/bad#")[1]
    with scripted(lambda _: response(zlib.compress(b"1"), Content_Encoding="deflate")) as (url, _):
        assert "other than the requested gzip" in poll(f"{url}/#")[1]


@pytest.mark.parametrize("style", ["basic", "post"])
def test_oauth_tokens_are_reused_and_renewed(style: str) -> None:
    valid = ["revoked"]

    def grant(request: Seen) -> bytes:
        form = dict(parse_qsl(request.body.decode()))
        login = base64.b64decode(request.headers.get("Authorization", "")[6:]).decode()
        assert (form["grant_type"], form["scope"]) == ("client_credentials", "read all")
        if login == "me:a%3Ab%2B" if style == "basic" else form["client_secret"] == "a:b+":
            valid[0] = f"token{len(grants)}"
            return response({"access_token": valid[0], "token_type": "bearer", "expires_in": "3599"})
        return response({"error": "invalid_client", "error_description": "bad wrong-secret"}, 400)

    def api(request: Seen) -> bytes:
        return response([1]) if request.headers["Authorization"] == f"Bearer {valid[0]}" else response(status=401)

    with scripted(grant) as (provider, grants), scripted(api) as (url, _):
        address = f"{url}#header.X-Key=k&token_url={provider}/t&client_auth={style}&scope=read%20all&client_id=me"
        with closing(source_at(f"{address}&client_secret=a:b%2B&every=1h")) as source:
            assert source.newest(1) and source.newest(1) and len(grants) == 1
            valid[0] = "revoked"
            assert source.newest(1) and len(grants) == 2
        _, doubt = poll(f"{address}&client_secret=wrong-secret")
    assert "invalid_client" in doubt and "wrong-secret" not in doubt and "X-Key" not in grants[0].headers


def test_a_proxy_from_the_environment_is_used(monkeypatch: pytest.MonkeyPatch) -> None:
    with scripted(lambda _: response([1])) as (proxy, requests), scripted(lambda _: response([2])) as (url, _):
        monkeypatch.setenv("http_proxy", proxy.replace("http://", "me:p%40ss@"))
        for bypassed, expected in (("", [1]), ("127.0.0.1", [2])):
            monkeypatch.setenv("no_proxy", bypassed)
            assert poll(f"{url}/now#") == (expected, "")
    assert (requests[0].path, requests[0].headers["Proxy-Authorization"]) == (f"{url}/now", "Basic bWU6cEBzcw==")


def test_mutual_tls_works_and_the_host_name_is_verified(tmp_path: Path) -> None:
    make_certificates(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "node.pem")
    tls.load_verify_locations(tmp_path / "ca.pem")
    tls.verify_mode = ssl.CERT_REQUIRED
    with scripted(lambda _: response([1]), tls, "127.0.0.2") as (url, _):  # not in the certificate
        address = f"{url}#ca={tmp_path}/ca.pem&certificate={tmp_path}/client.pem"
        with pytest.raises(Unavailable, match="cannot verify the certificate"):
            source_at(f"{address}&every=1h").newest(1)
        assert poll(f"{address}&check_host=false") == ([1], "")


@pytest.mark.parametrize(
    "options",
    [
        "header.X=a%0D%0AY:b",
        "header.Content-Length=1",
        "token=a&header.authorization=b",
        "token_url=http://127.0.0.1/&client_id=a&client_secret=b",
        "client_id=a",
        "cursor=at",
        "page=p&offset=o",
        "pages=0",
        "accept=ok",
    ],
)
def test_invalid_options_are_rejected(options: str) -> None:
    with pytest.raises((ValueError, Refused)):
        source_at(f"https://127.0.0.1#every=1h&{options}")
