"""Sends an alert through Apprise, which supports Telegram, SMS gateways and many chats.

Apprise runs in a child process: it loads all its plugins, and takes its proxy and CAs from the environment. Its own
messages may quote credentials, so they are discarded.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

lazy import apprise

from headworks import extras
from headworks.foundation import installer
from headworks.foundation.outbound import Outbound
from headworks.notifications.chat_text import inert
from headworks.notifications.delivery import Undelivered
from headworks.notifications.message import REPORT, Alert, Item, place_and_time

INVALID_URL, NOTHING_SENT = 3, 4  # the child's exit statuses
SMS_CHARS_MAX = 160
VERBATIM_PLUGINS = {f"Notify{name}" for name in ("JSON", "XML", "Form", "MQTT", "Email", "Syslog", "RSyslog")}
LOCAL_SCHEMES = ("dbus", "kde", "qt", "glib", "gio", "gnome", "macosx", "windows", "syslog", "blink1")
NETWORK_EVENTS = {"socket.connect", "socket.sendto", "socket.sendmsg", "subprocess.Popen"}


def send(url: str, alert: Alert, outbound: Outbound, timeout_s: float) -> None:
    """Make one attempt, without output and commands. Place and time come last, where a text message is cut."""
    if not extras.is_installed("apprise"):
        raise Undelivered("Apprise is not installed", hint=f"run `{installer.install_command('apprise')}`")
    items = [(_text_of(item), item.link or "", _facts_of(item, alert.zone)) for item in alert.items]
    request = json.dumps([url, f"{alert.platform}@{alert.host}", items, _notify_type(alert)]).encode()
    with tempfile.TemporaryDirectory() as directory:
        environment = {**os.environ, **outbound.variables(os.environ, Path(directory))}
        command = [sys.executable, "-P", "-m", __name__]
        try:
            child = subprocess.run(
                command, input=request, env=environment, capture_output=True, timeout=timeout_s, check=False
            )
        except subprocess.TimeoutExpired:
            raise Undelivered(f"Apprise did not finish within {timeout_s:g} s", again=True) from None
    hint = "run `apprise -vv -b test URL` for details"
    if child.returncode == INVALID_URL:
        raise Undelivered("Apprise does not accept the URL", hint=hint)
    if child.returncode == NOTHING_SENT:
        raise Undelivered("Apprise reported success, but sent nothing", hint=hint, is_refusal=True)
    if child.returncode:  # an outage and a refusal look the same
        raise Undelivered("Apprise could not deliver the message", hint=hint, again=True, is_refusal=True)


def _text_of(item: Item) -> str:
    return "\n".join([item.title, *item.output]) if item.kind == REPORT else item.title


def _facts_of(item: Item, zone: str) -> str:
    return "" if item.kind == REPORT else "\n".join(place_and_time(item, zone))


def _notify_type(alert: Alert) -> str:
    severities = {item.severity for item in alert.items if item.kind != "AlertSolved"}
    types = {"critical": "failure", "warning": "warning", "info": "info"}
    return next((name for severity, name in types.items() if severity in severities), "success")


def _may_be_chat(service: Any) -> bool:
    """A zero-width space would halve the capacity of an SMS, and change the text that a program receives."""
    is_sms = 0 < service.body_maxlen <= SMS_CHARS_MAX
    return not is_sms and type(service).__name__ not in VERBATIM_PLUGINS


def _main() -> int:
    url, title, items, notify_type = json.load(sys.stdin)
    services = apprise.Apprise()
    if not services.add(url):
        return INVALID_URL
    if any(_may_be_chat(service) for service in services):
        items = [(inert(text), link, inert(facts)) for text, link, facts in items]
    body = "\n".join(line for item in items for line in item if line)
    events = set[str]()
    sys.addaudithook(lambda event, _: events.add(event))  # plugins also report success for a message that they skip
    if not services.notify(body, title, notify_type, body_format="text"):
        return 1
    return 0 if events & NETWORK_EVENTS or url.lower().startswith(LOCAL_SCHEMES) else NOTHING_SENT


if __name__ == "__main__":
    sys.exit(_main())
