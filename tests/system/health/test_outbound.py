"""A platform behind a real HTTP proxy, whose partners have a private CA."""

from support.cli import site
from support.http_proxy import PASSWORD, behind_proxy, http_proxy
from support.scripted_server import response, scripted
from support.secret_commands import set_secret
from support.waiting import wait_for


def test_one_setting_serves_alerts_the_heartbeat_and_stages() -> None:
    with (
        site() as here,
        http_proxy(here.root) as proxy,
        scripted(lambda _: response({"level": 7}), proxy.tls) as (url, requests),
    ):
        partner = behind_proxy(url)
        here.write(
            f"outbound: {proxy.setting}\n"
            f"alerts: {{to: '{partner}/alert', heartbeat: '{partner}/beat', heartbeat_every: 1s}}\n"
            "topics: {levels: {}}\nstages:\n"
            f"  poll: {{from: '{partner}/poll#every=1s', to: levels}}\n"
            f"  post: {{from: levels, to: '{partner}/records'}}\n"
        )
        set_secret(here, "proxy", "outdated").good()
        here.hw("up", "-d").good()
        refused = here.hw("alert", "test")
        assert refused.code and "through the proxy" in " ".join((refused.out + refused.err).split()) and not requests

        set_secret(here, "proxy", PASSWORD).good()
        here.hw("alert", "test").good()
        paths = {"/alert", "/beat", "/poll", "/records"}
        wait_for(lambda: {seen.path for seen in requests} == paths, "a request from each client")
        assert here.hw("secret", "rm", "proxy").code, "it is in use"
        assert PASSWORD not in here.hw("config", "--json").out + here.hw("logs", "poll").out
