"""`proxy:` alone serves a name through the front nginx of every node, with one automatic certificate."""

import json
from functools import partial
from pathlib import Path

import pytest

from headworks.home import Layout
from headworks.nodes.identity import load
from headworks.nodes.published import front_port
from support.certificates import self_signed
from support.fronted_nodes import behind_nginx
from support.nginx import wrapper_in
from support.pebble import ISSUED, pebble
from support.waiting import wait_for
from support.web_app import COMMAND, PROGRAM, Response, fetch


def test_every_node_serves_a_name_with_one_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", wrapper_in(tmp_path))
    with pebble(tmp_path) as authority, behind_nginx("entry", "server") as (entry, server):
        for node in (entry, server):
            (node.folder / "app.py").write_text(PROGRAM)
        # The nodes share one loopback. Only `entry` gets the HTTP port, so it answers the challenge for `server`.
        entry.up(f"services: {{other: {{{COMMAND}, proxy: {{listen: {authority.http_port}, name: a.test}}}}}}")
        ports = [front_port(load(node.home)) for node in (entry, server)]
        keys = (
            f"listen: {ports[1]}, name: shop.test, tls: auto, acme: {authority.acme}, redirect: {authority.http_port}"
        )
        server.write(f"services: {{web: {{{COMMAND}, proxy: {{{keys}}}}}}}")
        server.hw("apply").good()

        def request(port: int) -> Response:
            (server.home / Layout.ACME_FAILURES).unlink(missing_ok=True)  # a busy `entry` may miss the first challenge
            return fetch(port, "shop.test/", tls=authority.browser)

        responses = [wait_for(partial(request, port), "HTTPS") for port in ports]
        assert {json.loads(response.body)["X-Forwarded-For"] for response in responses} == {"127.0.0.2"}
        assert responses[0].certificate == responses[1].certificate and authority.count(ISSUED) == 1
        assert fetch(authority.http_port, "shop.test/a").headers["Location"] == f"https://shop.test:{ports[0]}/a"
        assert fetch(ports[0], "shop.test/", tls=authority.browser, headers={"Host": "other.test"}).status == 404

        assert "another node orders it" in " ".join(entry.hw("secret", "renew", "shop.test").err.split())
        server.hw("secret", "renew", "shop.test").good()
        renewed = request(ports[1]).certificate
        assert renewed != responses[1].certificate
        wait_for(lambda: request(ports[0]).certificate == renewed, "the other server")

        (entry.home / "secrets/shop.test.pem").write_text(self_signed("other.test", -1, 30))
        wait_for(lambda: "issued for other.test" in " ".join(entry.hw("status").out.split()), "the rejection")
        assert fetch(ports[0], "shop.test/", tls=authority.browser).status == 200
