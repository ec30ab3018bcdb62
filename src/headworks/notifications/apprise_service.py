"""Sends an alert through Apprise, which supports Telegram, SMS gateways and paging services.

Apprise runs in a child process: it loads all its plugins, and takes its proxy and CAs from the environment. Its own
messages may quote credentials, so they are discarded.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from headworks import extras
from headworks.foundation.outbound import Outbound
from headworks.notifications.delivery import Undelivered
from headworks.notifications.message import Alert

INVALID_URL = 3  # the child's exit status


def send(url: str, alert: Alert, outbound: Outbound, timeout_s: float) -> None:
    """Make one attempt, with only titles and links: text messages and pagers have little room."""
    if not extras.is_installed("apprise"):
        raise Undelivered("Apprise is not installed", hint=f"run `{extras.install_command('apprise')}`")
    body = "\n".join(line for item in alert.items for line in (item.title, item.link) if line)
    request = json.dumps([url, f"{alert.platform}@{alert.host}", body, _notify_type(alert)]).encode()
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
    if child.returncode:  # an outage and a refusal look the same
        raise Undelivered("Apprise could not deliver the message", hint=hint, again=True, is_refusal=True)


def _notify_type(alert: Alert) -> str:
    severities = {item.severity for item in alert.items if item.kind != "AlertSolved"}
    types = {"critical": "failure", "warning": "warning", "info": "info"}
    return next((name for severity, name in types.items() if severity in severities), "success")


def _main() -> int:
    import apprise

    url, title, body, notify_type = json.load(sys.stdin)
    services = apprise.Apprise()
    if not services.add(url):
        return INVALID_URL
    return 0 if services.notify(body, title, notify_type, body_format="text") else 1


if __name__ == "__main__":
    sys.exit(_main())
