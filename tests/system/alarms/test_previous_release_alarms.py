"""During a rolling update, a server acknowledges the episodes of a node that still runs the previous release."""

from pathlib import Path
from typing import Any

import pytest

from headworks.client import Client
from support.cli import site
from support.ports import free_port
from support.released_site import released_site
from support.tunnels import with_openssh
from support.waiting import wait_for

RULE = "topics: {readings: {}}\nalerts: {after: 0s, rules: {hot: {topic: readings, when: celsius > 90}}}"


@pytest.mark.slow
def test_an_older_node_gets_only_the_acknowledgement_of_its_current_episode(tmp_path: Path) -> None:
    with with_openssh(), site() as server, released_site(tmp_path) as box:
        server.up()
        server.hw("node", "invite", "--node", "a", "--address", f"127.0.0.1:{free_port()}").good()
        word = server.hw("node", "invite", "--edge", "--json").good().json["word"]
        box.hw("node", "join", word, "--node", "box", "--address", f"127.0.0.1:{free_port()}").good()
        box.up(RULE)
        wait_for(lambda: Client(box.home).call("GET", "/v1/thresholds")["rules"][0]["evaluating"], "the rule")

        def alarm() -> dict[str, Any]:
            alerts = Client(server.home).call("GET", "/v1/alerts?all=1")["alerts"]
            return next((alert for alert in alerts if alert["rule"] and alert["episode"]), {})

        def send(celsius: int) -> None:
            box.hw("topic", "produce", "readings", f'{{"celsius": {celsius}}}', "--key", "p").good()

        send(95)
        old = wait_for(alarm, "the alarm")["episode"]
        send(20)
        send(95)
        wait_for(lambda: alarm()["episode"] != old, "the next episode")
        assert "has occurred again" in server.hw("alert", "ack", old).good().out
        assert not alarm()["taken_by"]
        server.hw("alert", "ack", alarm()["episode"], "--note", "seen").good()
        assert alarm()["note"] == "seen"
