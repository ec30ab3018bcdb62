"""Every client follows `outbound:`, through tinyproxy to servers with a private CA."""

import hashlib
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Sink
from msgspec.structs import replace

from headworks.config.outbound import store_outbound
from headworks.config.recipes.pins import PinnedPrograms
from headworks.connector_api.registry import parse_address
from headworks.connectors.http.runtime.endpoint import HttpEndpoint
from headworks.connectors.parquet.runtime.bucket import Bucket
from headworks.errors import Unavailable
from headworks.home import Layout
from headworks.model.specs import OutboundSettings
from headworks.notifications.delivery import Undelivered
from headworks.notifications.message import alert_of
from headworks.operations.releases.build_account import BuildAccount, build_environment
from headworks.operations.services import conda
from headworks.operations.services.packages import install_pinned, newest_version
from headworks.stage import tls
from headworks.stage.transforms.avro import AvroDecoder
from headworks.streams.log.record_batch import Record
from headworks.system.alarms import sender
from support.certificates import self_signed
from support.conda import channel
from support.http_proxy import PASSWORD, USER, HttpProxy, behind_proxy, http_proxy
from support.ports import free_port
from support.scripted_server import Seen, response, scripted

ALERT = alert_of([{"topic": "events", "value": {"kind": "AlertRaised", "about": "web", "text": "failed"}}], "p", "h")


@pytest.fixture(scope="module")
def proxy(tmp_path_factory: pytest.TempPathFactory) -> Iterator[HttpProxy]:
    with http_proxy(tmp_path_factory.mktemp("proxy")) as running:
        yield running


@pytest.fixture
def home(proxy: HttpProxy, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)
    (tmp_path / Layout.SECRETS).mkdir()
    (tmp_path / Layout.SECRETS / "proxy").touch(0o600)
    (tmp_path / Layout.SECRETS / "proxy").write_text(PASSWORD)
    store_outbound(tmp_path, settings(proxy))
    monkeypatch.setenv("HEADWORKS_HOME", str(tmp_path))
    monkeypatch.setattr(tls, "OUTBOUND_TTL_S", 1e-6)
    return tmp_path


def settings(proxy: HttpProxy) -> OutboundSettings:
    return OutboundSettings(f"http://{USER}:${{secret:proxy}}@127.0.0.1:{proxy.port}", ca=proxy.ca.read_text())


def endpoint(address: str) -> closing[HttpEndpoint]:
    return closing(HttpEndpoint(parse_address(address)))


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_alerts_and_the_heartbeat_use_the_proxy(home: Path, proxy: HttpProxy, is_encrypted: bool) -> None:
    with scripted(lambda _: response(), proxy.tls if is_encrypted else None) as (url, requests):
        sender.send(home, f"{behind_proxy(url)}/hook", ALERT, set())
        sender.ping(home, f"{behind_proxy(url)}/beat?a=1")
        sender.ping(home, local := url.replace("127.0.0.1", "localhost"))
    assert [(seen.method, seen.path) for seen in requests] == [("POST", "/hook"), ("GET", "/beat?a=1"), ("GET", "/")]
    assert (proxy.requests(behind_proxy(url)), proxy.requests(local)) == (2, 0)
    assert not any("Proxy-Authorization" in seen.headers for seen in requests)


def test_failures_mention_the_proxy_or_the_ca_and_omit_the_password(home: Path, proxy: HttpProxy) -> None:
    with scripted(lambda _: response(), proxy.tls) as (url, requests):
        store_outbound(home, replace(settings(proxy), ca=""))
        with pytest.raises(Undelivered, match="cannot verify the certificate") as untrusted:
            sender.ping(home, behind_proxy(url))
        (home / Layout.SECRETS / "proxy").write_text("wrong-password")
        with pytest.raises(Undelivered, match=f"through the proxy 127.0.0.1:{proxy.port}: .*40[17]") as refused:
            sender.ping(home, behind_proxy(url))
        store_outbound(home, OutboundSettings(f"http://127.0.0.1:{proxy.port}"))
        with pytest.raises(Undelivered, match=r"through the proxy .* 407") as anonymous:
            sender.ping(home, behind_proxy(url).replace("https", "http"))
    assert "outbound.ca" in untrusted.value.hint and not requests
    assert refused.value.again and anonymous.value.again and "wrong-password" not in str(refused.value)


def test_mail_trusts_the_cas_and_needs_no_proxy(home: Path, proxy: HttpProxy) -> None:
    server = Controller(Sink(), "127.0.0.1", free_port(), tls_context=proxy.tls, require_starttls=True)
    url, reached = f"smtp://localhost:{server.port}?to=ops@example.org&starttls=true", set[str]()
    server.start()
    try:
        sender.send(home, url, ALERT, reached)
        store_outbound(home, OutboundSettings())
        with pytest.raises(Undelivered, match="cannot verify the certificate"):
            sender.send(home, url, ALERT, set())
    finally:
        server.stop()
    assert reached == {"ops@example.org"}


def test_an_http_stage_and_its_token_url_follow_a_changed_setting(home: Path, proxy: HttpProxy) -> None:
    with (
        scripted(lambda _: response({"access_token": "t"}), proxy.tls) as (provider, _),
        scripted(lambda _: response([1]), proxy.tls) as (url, requests),
        endpoint(f"{behind_proxy(url)}/#token_url={behind_proxy(provider)}&client_id=a&client_secret=b") as api,
    ):
        assert api.get("/", 100)[1].body == b"[1]"
        api.send(b"{}", {})
        assert [seen.headers["Authorization"] for seen in requests] == ["Bearer t"] * 2
        assert proxy.requests(behind_proxy(url)) == 1, "the tunnel is reused"
        store_outbound(home, replace(settings(proxy), ca=""))
        with pytest.raises(Unavailable, match="cannot verify the certificate"):
            api.send(b"{}", {})


def test_the_ca_of_a_stage_still_replaces_all_others(home: Path, proxy: HttpProxy) -> None:
    (home / "other.pem").write_text(self_signed("other.test", -1, 1))
    with (
        scripted(lambda _: response([1]), proxy.tls) as (url, _),
        endpoint(f"{behind_proxy(url)}/#ca={home}/other.pem") as api,
        pytest.raises(Unavailable, match="cannot verify the certificate") as raised,
    ):
        api.get("/", 100)
    assert "replaces all other CAs" in raised.value.hint


def test_registry_redirects_to_another_server_drop_the_credentials(home: Path, proxy: HttpProxy) -> None:
    with (
        scripted(lambda _: response({"schema": '"int"'}), proxy.tls) as (mirror, served),
        scripted(lambda seen: response(status=307, Location=behind_proxy(mirror) + seen.path)) as (url, redirected),
    ):
        decoder = AvroDecoder(behind_proxy(url).replace("//", "//me:word@"))
        assert decoder.decode(Record(None, b"\0\0\0\0\1\x0e")).value == b"7"
    assert ["Authorization" in seen.headers for seen in (*redirected, *served)] == [True, False]


def test_s3_uses_the_proxy_and_the_cas(home: Path, proxy: HttpProxy) -> None:
    listing = b"<ListBucketResult></ListBucketResult>"
    with scripted(lambda _: response(listing), proxy.tls) as (url, requests):
        bucket = Bucket(parse_address(f"s3://key:secret@lake/readings?endpoint={behind_proxy(url)}"))
        assert bucket.names() == [] and requests[0].path.startswith("/lake?")
        store_outbound(home, replace(settings(proxy), ca=""))
        with pytest.raises(Unavailable):
            bucket.names()
    assert len(requests) == 1


def test_jars_are_downloaded_through_the_proxy(home: Path, proxy: HttpProxy, monkeypatch: pytest.MonkeyPatch) -> None:
    programs = PinnedPrograms(jars=(f"org.example:server:1.2 4 {hashlib.sha256(b'code').hexdigest()}",))
    responses = [response(status=404), response(b"code")[:-1] + b"x", response(b"code")]
    with scripted(lambda _: responses.pop(0), proxy.tls) as (url, _):
        monkeypatch.setenv("HEADWORKS_MAVEN", behind_proxy(url))
        for reason in ("HTTP 404", "checksum mismatch"):
            with pytest.raises(Unavailable, match=reason):
                install_pinned(home, programs, print)
        install_pinned(home, programs, print)
    assert programs.has_jars(home)


@pytest.mark.slow
def test_micromamba_uses_the_proxy_and_the_cas(home: Path, proxy: HttpProxy, monkeypatch: pytest.MonkeyPatch) -> None:
    directory = channel("restic")

    def serve(seen: Seen) -> bytes:
        file = directory / seen.path.lstrip("/")
        return response(file.read_bytes()) if file.is_file() else response(status=404)

    with scripted(serve, proxy.tls) as (url, requests):
        monkeypatch.setenv(conda.SOURCE_VARIABLE, behind_proxy(url))
        assert newest_version(home, PinnedPrograms.from_packages(["restic"], ""), print)
    assert any(seen.path.endswith("repodata.json") for seen in requests)


def test_the_programs_of_a_build_use_the_proxy_and_the_cas(home: Path, proxy: HttpProxy) -> None:
    env = build_environment(home, home, BuildAccount(), {})
    with scripted(lambda _: response({"ok": 1}), proxy.tls) as (url, requests):
        script = "import requests, sys; print(requests.get(sys.argv[1]).text)"
        for command in (["curl", "--silent"], [sys.executable, "-c", script]):
            output = subprocess.run([*command, behind_proxy(url)], env=env, capture_output=True, check=True).stdout
            assert json.loads(output) == {"ok": 1}
        subprocess.run(["git", "ls-remote", behind_proxy(url)], env=env, capture_output=True, check=False)
    assert requests[2].headers["User-Agent"].startswith("git/")
