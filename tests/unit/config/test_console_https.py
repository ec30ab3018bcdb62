"""`console.https` expands into a service behind the built-in proxy."""

import pytest

from headworks.config import load
from headworks.config.building.host_checks import Checks
from headworks.config.reading.diagnostics import ConfigError


def platform(directory, console):
    (directory / "platform.yaml").write_text(f"version: 2\nplatform: test\nconsole: {console}\n")
    return load(directory, checks=Checks()).spec


def test_https_needs_only_a_host_name(tmp_path):
    spec = platform(tmp_path, "{https: ops.example.com}")
    proxy = spec.units["main/console-https"].proxy
    assert (spec.console.url, proxy.port, proxy.redirect_port) == ("https://ops.example.com/", 443, 80)
    assert proxy.acme is not None


@pytest.mark.parametrize(
    ("console", "message"),
    [
        ("{https: true}", "host name"),
        ("{https: 'https://a.test'}", "invalid host name"),
        ("{https: {name: a.test, tls: false}}", "requires TLS"),
        ("{https: {listen: 443}}", "requires `name`"),
        ("{https: a.test, proxy: {addresses: 127.0.0.1}}", "mutually exclusive"),
        ("{https: a.test}\ntasks: {console-https: {command: [x]}}", "needs the unit name"),
    ],
)
def test_invalid_settings_are_refused(tmp_path, console, message):
    with pytest.raises(ConfigError) as raised:
        platform(tmp_path, console)
    assert [message in error.message for error in raised.value.errors] == [True]
