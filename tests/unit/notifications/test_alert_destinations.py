"""The URLs of `alerts:`."""

import random

import pytest

from headworks.config.secrets import expand_url
from headworks.errors import Error, Refused
from headworks.notifications.destinations import MailDestination, MailServer, WebDestination, parse_destination
from support.config import loaded_from

VALID = {
    "https://hooks.slack.com/services/T/B/x": WebDestination("https://hooks.slack.com/services/T/B/x", {}, "slack"),
    "http://h:81/p?a=1#format=text&token=t+k": WebDestination(
        "http://h:81/p?a=1", {"Authorization": "Bearer t+k"}, "text"
    ),
    "https://u:p%40@h/": WebDestination("https://h/", {"Authorization": "Basic dTpwQA=="}, "json"),
    "smtp://h?to=a+b@x,c@x": MailDestination(MailServer("h", 25), None, ("a+b@x", "c@x")),
    "smtp://u%40x:p@h?to=a&from=b": MailDestination(MailServer("h", 587, "starttls", "u@x", "p"), "b", ("a",)),
    "smtps://u:p@[::1]/?to=a": MailDestination(MailServer("::1", 465, "tls", "u", "p"), None, ("a",)),
}


@pytest.mark.parametrize(("url", "expected"), VALID.items())
def test_valid_destination_urls_are_parsed(url, expected) -> None:
    assert parse_destination(url) == expected


@pytest.mark.parametrize(
    ("alerts", "message"),
    [
        ("{to: ops@example.org}", "supported scheme"),
        ("{to: 'https://h:99999/'}", "valid port"),
        ("{to: 'https://h/#colour=red'}", "unknown or repeated option"),
        ("{to: 'https://h/#format=xml'}", "unknown `format`"),
        ("{to: 'https://h/#token=abc'}", "literal password"),
        ("{to: 'smtp://u:hunter2@h?to=a'}", "literal password"),
        ("{to: 'smtp://h'}", "plain addresses"),
        ("{to: 'smtp://h?to=a%0d%0aBcc:b'}", "plain addresses"),
        ("{to: 'smtp://u:${secret:m}@mail.example.org?to=a&starttls=false'}", "unencrypted"),
        ("{to: ['https://h/', 'https://h/']}", "duplicate destination"),
        ("{heartbeat: 'smtp://h?to=a'}", "needs an HTTP URL"),
        ("{heartbeat: 'https://h/', heartbeat_every: 0s}", "at least 1s"),
        ("{to: 'apprise:tgram://1:token/2'}", "must use a secret"),
        ("{routes: [{to: []}]}", "needs a destination"),
        ("{routes: [{to: 'https://h/#token=abc'}]}", "literal password"),
        ("{routes: [{to: 'https://h/', rules: hto}]}", "unknown rule"),
        ("{routes: [{to: 'https://h/', severity: high}]}", "critical"),
        ("{to: 'https://h/', routes: [{to: 'https://h/'}]}", "already receives every alert"),
        ("{rules: {a: {topic: t, when: x > 1, message: '{x:9d}'}}}", "invalid placeholder"),
        ("{rules: {a: {topic: t, silent_for: 1m, message: '{x}'}}}", "no record"),
    ],
)
def test_invalid_settings_are_rejected(tmp_path, alerts: str, message: str) -> None:
    with pytest.raises(Error) as caught:
        loaded_from(tmp_path, f"version: 2\nplatform: test\nalerts: {alerts}\n")
    assert message in caught.value.render()


def test_a_secret_holds_a_whole_url_or_is_quoted_into_one(tmp_path) -> None:
    (tmp_path / "secrets").mkdir()
    for name, value in (("url", "https://h/a%20b?c=d\n"), ("password", "p@ss/#")):
        (tmp_path / "secrets" / name).write_text(value)
        (tmp_path / "secrets" / name).chmod(0o600)
    assert expand_url(str(tmp_path), "${secret:url}#format=text") == "https://h/a%20b?c=d#format=text"
    assert (
        parse_destination(expand_url(str(tmp_path), "smtps://u:${secret:password}@h?to=a")).server.password == "p@ss/#"
    )


def test_mutated_urls_are_parsed_or_refused() -> None:
    chance, outcomes = random.Random(1), set()
    for _ in range(5000):
        url = list(chance.choice(list(VALID)))
        for _ in range(chance.randint(1, 4)):
            url[chance.randrange(len(url))] = chance.choice([*"[]:@/?#&=%,.\0\né ", "", "%ff", "9" * 70])
        try:
            outcomes.add(type(parse_destination("".join(url))))
        except Refused:
            outcomes.add(Refused)
    assert outcomes == {WebDestination, MailDestination, Refused}
