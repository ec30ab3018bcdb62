"""Incidents in PagerDuty and Opsgenie. The services' own URLs are only parsed; requests go to a loopback receiver."""

import random
import socket
from contextlib import suppress

import pytest

from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.notifications import Notice
from headworks.notifications.delivery import Undelivered
from headworks.notifications.destinations import WebDestination, parse_destination
from headworks.notifications.pagers import PagerDestination
from headworks.system.alarms.sender import Sender
from support.receivers import http_server


@pytest.fixture(autouse=True)
def loopback_only(monkeypatch):
    resolve = socket.getaddrinfo

    def guarded(host, *arguments, **options):
        assert host == "127.0.0.1"
        return resolve(host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", guarded)


@pytest.fixture
def sender(tmp_path):
    return Sender(tmp_path, "plant", Redactor([]), "https://plant.example", "box", "origin")


@pytest.fixture
def pager():
    with http_server() as server:
        yield server


def notice(key, kind="AlertRaised", **attributes):
    return Notice(kind, Alert(Problem(f"rule:hot:{key}", "", **attributes), 1, 1, 1), f"{key} is hot", 1)


def deliver(sender, pager, batch, service="pagerduty"):
    sender.deliver(f"{pager.url}/v2/alerts#format={service}&token=KEY", batch, set())
    return [post.body for post in pager.posts]


@pytest.mark.parametrize("group", ["", "rule:hot:+"])
def test_a_recovery_resolves_only_its_pagerduty_incident(sender, pager, group):
    deliver(sender, pager, [notice("a", severity="critical", group=group), notice("b", group=group)])
    changes = [notice("a", "AlertSolved", group=group), notice("b", "AlertRepeated")]
    first, second, recovery, reminder = deliver(sender, pager, changes)
    assert first["dedup_key"] != second["dedup_key"]
    assert recovery == {"routing_key": "KEY", "event_action": "resolve", "dedup_key": first["dedup_key"]}
    assert (reminder["event_action"], reminder["dedup_key"]) == ("trigger", second["dedup_key"])
    assert (first["payload"]["summary"], first["payload"]["severity"]) == ("a is hot", "critical")
    assert first["links"] == [{"href": "https://plant.example/#/alerts/rule%3Ahot%3Aa%40box"}]


def test_a_further_violation_opens_a_new_incident(sender, pager):
    again = Notice("AlertRepeated", notice("a").alert.retold(2), "violated again", 2)
    events = deliver(sender, pager, [notice("a"), again])
    assert [event["event_action"] for event in events] == ["trigger", "resolve", "trigger"]
    assert len({event["dedup_key"] for event in events}) == 1


def test_opsgenie_gets_info_alarms_and_closes_by_alias(sender, pager):
    key = "<b>" + "ü" * 900
    opened, _ = deliver(
        sender, pager, [notice(key, severity="info", labels={"line": "2"}), notice(key, "AlertSolved")], "opsgenie"
    )
    assert opened["priority"] == "P5" and len(opened["message"]) <= 130 and "<b>" not in opened["description"]
    assert opened["details"]["line"] == "2"
    assert pager.posts[1].path == f"/v2/alerts/{opened['alias']}/close?identifierType=alias"
    assert {post.headers["Authorization"] for post in pager.posts} == {"GenieKey KEY"}


def test_servers_agree_on_an_identity_that_no_other_node_or_platform_has(sender, pager):
    peer = sender._replace(node="peer", platform="renamed")
    deliver(sender, pager, [notice("a")])
    deliver(peer, pager, [notice("a@box", shared=True), notice("a")])
    keys = [event["dedup_key"] for event in deliver(sender._replace(origin="other"), pager, [notice("a")])]
    assert keys[0] == keys[1] and len(set(keys)) == 3


def test_only_accepted_events_count_as_delivered(sender, pager):
    pager.refusals = [202, 429, 429]
    batch = [notice(key) for key in "abc"]
    deliver(sender, pager, batch)
    assert batch == [notice("a")]
    with pytest.raises(Undelivered) as failure:
        deliver(sender, pager, [notice("b"), notice("c")])
    assert failure.value.again and failure.value.wait_s == 7


def test_endpoints_are_recognized():
    assert parse_destination("https://events.eu.pagerduty.com/v2/enqueue#token=k")[0] == "pagerduty"
    assert parse_destination("https://api.atlassian.com/jsm/ops/integration/v2/alerts#token=k")[0] == "opsgenie"
    assert isinstance(parse_destination("https://events.pagerduty.com/integration/k/enqueue"), WebDestination)
    with pytest.raises(Refused, match="integration key"):
        parse_destination("https://api.opsgenie.com/v2/alerts")


def test_apprise_urls_mean_what_they_do_in_apprise():
    from apprise.plugins.opsgenie import NotifyOpsgenie
    from apprise.plugins.pagerduty import NotifyPagerDuty

    url = "pagerduty://RoutinG@api/hall%201/oven?region=eu&severity=crit&+Site=north&action=map"
    ours = parse_destination(f"apprise:{url}")
    theirs = NotifyPagerDuty(**(NotifyPagerDuty.parse_url(url) or {}))
    assert isinstance(ours, PagerDestination) and ".eu." in ours.url
    assert (ours.token, ours.details) == (theirs.integration_key, theirs.details)
    assert ours.fields == {"source": theirs.source, "component": theirs.component, "severity": theirs.severity}

    url = "opsgenie://ann@KeY/#night%20shift/*rota/@bob/^8743a1b2-11da-480e-8493-744660987bef?priority=high"
    ours = parse_destination(f"apprise:{url}")
    genie = NotifyOpsgenie(**NotifyOpsgenie.parse_url(url))
    assert isinstance(ours, PagerDestination) and ours.token == genie.apikey
    assert ours.fields == {"responders": genie.targets, "user": genie.user, "priority": f"P{genie.priority}"}


def test_a_damaged_url_is_refused_or_keeps_its_endpoint():
    generator = random.Random(1)
    words = [*"/@#?&=%+,k", "%0a", "%ff", "region=", "severity=", "to=", "priority="]
    for scheme in ("pagerduty", "opsgenie") * 1000:
        with suppress(Refused):
            parsed = parse_destination(f"apprise:{scheme}://" + "".join(generator.choices(words, k=8)))
            assert isinstance(parsed, PagerDestination) and parsed.token.isprintable() and scheme in parsed.url
