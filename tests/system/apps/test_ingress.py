"""Routing, request logs, stateful services and automatic HTTPS, with real nginx and Pebble."""

import json
import os
import tarfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from itertools import count

import pytest

from headworks.errors import NotFound, Unavailable
from headworks.home import Layout
from support.certificates import self_signed
from support.cli import SLEEPER, Site, site
from support.debian_programs import unpacked
from support.http_proxy import PASSWORD, behind_proxy, http_proxy, private_ca
from support.pebble import ISSUED, ORDERED, pebble
from support.ports import free_port
from support.scripted_authority import refusing_authority
from support.scripted_server import scripted
from support.secret_commands import set_secret
from support.waiting import TIMEOUT_S, wait_for
from support.web_app import COMMAND, PROGRAM, fetch


@pytest.fixture
def here(monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    monkeypatch.setenv("PATH", f"{unpacked('nginx')}/usr/sbin:{os.environ['PATH']}")
    with site() as platform:
        (platform.folder / "app.py").write_text(PROGRAM)
        yield platform


def services(**proxies: str) -> str:
    return "services:\n" + "".join(f"  {name}: {{{COMMAND}, proxy: {{{keys}}}}}\n" for name, keys in proxies.items())


def test_ingress_handles_hosts_paths_headers_buffering_and_request_logs(here: Site) -> None:
    port = free_port()
    here.up(
        services(
            web=f"listen: {port}, name: [shop.test, '*.shop.test'], strict: true",
            api=f"listen: {port}, name: [shop.test, api.test], path: /api, max_body: 1kB",
        )
    )
    routed = {"shop.test/": "web", "a.shop.test/api": "web", "shop.test/apis": "web", "shop.test/api?a": "api"}
    assert {url: json.loads(fetch(port, url).body)["unit"] for url in routed} == routed
    assert [fetch(port, url).status for url in ("other.test/", "api.test/", "api.test/api/fail")] == [404, 404, 500]
    assert fetch(port, "api.test/api/upload?token=hidden", body=bytes(2000)).status == 413

    names = "Forwarded X-Real-IP X-Forwarded-For X-Forwarded-Host X-Forwarded-Proto X-Forwarded-Ssl X_Forwarded-For"
    headers = dict.fromkeys(names.split(), "forged") | {"Cookie": "c" * 9000, "api_key": "1"}
    seen = json.loads(body := fetch(port, "shop.test/", headers=headers).body)
    assert b"forged" not in body and (len(seen["Cookie"]), seen["api_key"]) == (9000, "1")
    assert [seen[f"X-Forwarded-{name}"] for name in ("For", "Host", "Proto")] == ["127.0.0.2", "shop.test", "http"]

    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as client:
        client.request("GET", "/download", headers={"Host": "shop.test"})
        wait_for(lambda: json.loads(fetch(port, "shop.test/").body)["sent"], "nginx to buffer the unread download")
        assert len(client.getresponse().read()) == 40 << 20
        client.request("GET", "/events", headers={"Host": "shop.test"})
        assert client.getresponse().readline() == b"data: 1\n"

    lines = "127.0.0.2 GET api.test/api/fail 500", "127.0.0.2 POST api.test/api/upload 413", "GET shop.test/api 200"
    lines += ("GET api.test/ 404",)
    wait_for(lambda: all(map(here.hw("logs", "api-requests").out.__contains__, lines)), "the request log")
    (app,) = here.hw("app", "ls", "--json").good().json["apps"]
    assert app["urls"]["main/api"] == [f"http://shop.test:{port}/api", f"http://api.test:{port}/api"]
    traffic = app["traffic"]["main/api"]
    assert (traffic["requests"], traffic["errors"]) == (4, 1) and traffic["latency_p95_s"]
    assert 'headworks_http_requests_total{unit="main/api",code="5xx"} 1' in here.hw("metrics").good().out
    here.hw("status").good()


@pytest.mark.slow
def test_a_stateful_service_never_runs_twice_and_loses_no_request(here: Site) -> None:
    here.up(SLEEPER)
    port, numbers, stop = free_port(), count(), threading.Event()

    def deploy(release: str, program: str = PROGRAM, keys: str = "") -> int:
        (source := here.root / release).mkdir()
        (source / "app.py").write_text(program)
        env = f"env: {{STATE: '${{data_dir}}', RELEASE: {release}}}, upgrade: {{healthy_for: 200ms}}"
        service = f"{{{COMMAND}, proxy: {port}, {env}, {keys}}}"
        (source / "app.yaml").write_text(f"app: flows\nrelease: {release}\nservices:\n  web: {service}\n")
        return here.hw("deploy", str(source)).code

    def client() -> list[tuple[str, int]]:
        results = []
        while not stop.wait(0.05):
            number = str(next(numbers))
            results.append((number, fetch(port, "flows.test/", body=number.encode()).status))
        return results

    assert deploy("v1") == 0
    with ThreadPoolExecutor() as threads:
        clients = [threads.submit(client) for _ in range(3)]
        try:
            assert deploy("v2", keys="data: true") == 0
            assert deploy("v3", "exit(1)", "data: true") == 6
            here.hw("restart", "web").good()
            assert fetch(port, "flows.test/", body=b"last").body == b"v2"
        finally:
            stop.set()
    results = dict(result for each in clients for result in each.result())
    (journal,) = here.home.rglob("journal")
    assert set(results.values()) == {200} and sorted(journal.read_text().splitlines()) == sorted([*results, "last"])
    here.hw("stop", "web").good()
    assert fetch(port, "flows.test/").status == 503


def test_a_certificate_is_obtained_renewed_and_backed_up(here: Site) -> None:
    port, wrong_port, pem = free_port(), free_port(), here.home / "secrets/shop.test.pem"
    with pebble(here.root) as authority:
        keys = f"listen: {port}, name: shop.test, tls: auto, acme: {authority.acme}, redirect: "
        # An alert keeps its first text, so it must not be raised while the order is in progress.
        here.up(services(web=f"{keys}{wrong_port}") + "alerts: {after: 1h}\n")
        wait_for(lambda: "cannot obtain" in " ".join(here.hw("status").out.split()), "the order to fail")
        here.up(services(web=f"{keys}{wrong_port}") + "alerts: {after: 1s}\n")
        wait_for(lambda: "cannot obtain the certificate" in " ".join(here.hw("alert", "ls").out.split()), "the alert")
        here.hw("down").good()
        failures, orders = here.home / Layout.ACME_FAILURES, authority.count(ORDERED)
        failures.write_text(json.dumps({"shop.test": json.loads(failures.read_text())["shop.test"] | {"count": 9}}))
        here.up(services(web=f"{keys}{authority.http_port}"))
        wait_for(lambda: "connection refused" in " ".join(here.hw("status").out.split()), "the saved failure")
        assert here.hw("status").code == 3 and authority.count(ORDERED) == orders, "the backoff survives a restart"

        failures.unlink()
        first = wait_for(lambda: fetch(port, "shop.test/", tls=authority.browser), "the certificate")
        assert json.loads(first.body)["X-Forwarded-Proto"] == "https"
        redirect = fetch(authority.http_port, "shop.test/a?b")
        assert (redirect.status, redirect.headers["Location"]) == (308, f"https://shop.test:{port}/a?b")
        assert fetch(authority.http_port, "other.test/").status == 404

        here.hw("down").good()
        pem.write_text(self_signed("shop.test", -2, 1.0002))  # due in about ten seconds
        here.hw("up", "-d").good()
        renewed = wait_for(lambda: fetch(port, "shop.test/", tls=authority.browser), "the renewal")
        assert renewed.certificate != first.certificate and authority.count(ISSUED) == 2
        wait_for(lambda: here.hw("status").code == 0, "the conditions to end")
    here.hw("backup", str(archive := here.root / "backup.tar.gz")).good()
    with tarfile.open(archive) as backup:
        assert {"secrets/shop.test.pem", "secrets/acme-account.key"} <= set(backup.getnames())


def test_a_certificate_follows_its_ca_and_is_renewed_on_demand(here: Site) -> None:
    port, pem, hmac_key = free_port(), here.home / "secrets/shop.test.pem", "c2VjcmV0" * 6
    binding = {"externalAccountBindingRequired": True, "externalAccountMACKeys": {"kid": hmac_key}}
    with pebble(here.root / "a") as staging, pebble(here.root / "b", staging.http_port, **binding) as production:
        keys = f"listen: {port}, name: shop.test, tls: auto, redirect: {staging.http_port}, acme: "
        here.up(services(web=keys + staging.acme))
        wait_for(lambda: fetch(port, "shop.test/", tls=staging.browser), "the certificate")

        here.hw("down").good()
        pem.write_text(pem.read_text().partition("ACME directory")[0])  # as 0.3.0 stores it
        here.hw("up", "-d").good()
        wait_for(lambda: staging.directory in pem.read_text(), "the adoption")
        first = wait_for(lambda: fetch(port, "shop.test/", tls=staging.browser), "the proxy")
        assert staging.count(ORDERED) == 1

        here.hw("secret", "renew", "shop.test").good()
        assert fetch(port, "shop.test/", tls=staging.browser).certificate != first.certificate
        assert here.hw("secret", "renew", "other.test").code == NotFound.exit_code

        here.up(services(web=keys + production.acme))
        wait_for(lambda: "set `acme.eab_key_id`" in " ".join(here.hw("status").out.split()), "the refusal")
        refused = here.hw("secret", "renew", "shop.test")
        assert refused.code == Unavailable.exit_code and "externalAccountRequired" in refused.err
        set_secret(here, "hmac", hmac_key).good()
        here.up(services(web=keys + production.acme[:-1] + ", eab_key_id: kid, eab_hmac_key: '${secret:hmac}'}"))
        wait_for(lambda: fetch(port, "shop.test/", tls=production.browser), "the new authority's certificate")
        wait_for(lambda: "all healthy" in here.hw("status").out, "the conditions to end")
        assert (staging.count(ISSUED), production.count(ISSUED)) == (2, 1)


@pytest.mark.slow
def test_a_rate_limit_outlasts_a_restart_and_a_revocation_is_noticed(here: Site) -> None:
    """Pebble 2.4 has neither rate limits nor renewal information."""
    here.up()
    with http_proxy(here.root) as proxy, scripted(refusing_authority, proxy.tls) as (url, requests):
        set_secret(here, "proxy", PASSWORD).good()
        set_secret(here, "shop.test.pem", private_ca(here.folder, "shop.test")[1].read_text()).good()
        keys = f"listen: {free_port()}, name: shop.test, tls: auto, redirect: {free_port()}"
        keys += f", acme: {{directory: '{behind_proxy(url)}/dir'}}"
        here.up(services(web=keys) + f"outbound: {proxy.setting}\n")
        for _ in range(2):
            status = wait_for(lambda: "rateLimited" in (out := here.hw("status").out) and out, "the refusal")
            assert "as the authority requests" in " ".join(status.split()) and "resolve" not in status
            assert "accepts no order for 23 h" in " ".join(here.hw("secret", "renew", "shop.test").err.split())
            here.hw("down").good()
            failures = json.loads((file := here.home / Layout.ACME_FAILURES).read_text())
            failures["shop.test"]["at"] -= 600  # beyond the backoff
            file.write_text(json.dumps(failures))
            here.hw("up", "-d").good()
    assert [seen.method for seen in requests].count("POST") == 1


def test_an_update_cannot_take_over_the_name_of_another_app(here: Site) -> None:
    port = free_port()
    here.up()
    (source := here.root / "shop").mkdir()
    (source / "app.py").write_text(PROGRAM)
    keys = f"listen: {port}, name: '${{host}}', strict: true}}, upgrade: {{healthy_for: 100ms"
    (source / "app.yaml").write_text("app: shop\nvars: {host: shop.test}\n" + services(web=keys))
    here.hw("deploy", str(source)).good()
    here.hw("deploy", str(source), "--app", "staging", "--var", "host=Staging.Test.").good()
    failed = here.hw("app", "set", "staging", "host=shop.test")
    assert failed.code == 6 and f"shop/web already uses port {port} for shop.test" in failed.err
    here.hw("app", "stop", "staging").good()
    assert fetch(port, "shop.test/").status == 200
    here.hw("app", "start", "staging").good()
    assert fetch(port, "staging.test/").status == 200
