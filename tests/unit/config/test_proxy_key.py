"""Validation of `proxy:`, and the checks that it redirects to a run's private port."""

from pathlib import Path

import pytest

from headworks.config import load
from headworks.config.building.host_checks import Checks
from headworks.config.reading.diagnostics import ConfigError
from headworks.config.run_environment import RunFacts, expand_unit
from headworks.core.apply_config import with_derived
from headworks.core.supervision.renamed_units import running_predecessor
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Instance, Run, State
from headworks.model.supervision.routes import public_urls
from headworks.nodes.published import is_fronted


def service(directory: Path, settings: str) -> UnitSpec:
    (directory / "platform.yaml").write_text(
        "version: 2\nplatform: test\nvolumes: {files: {}}\nservices:\n  other: {command: [other], proxy: 9000}\n"
        f"  web: {{command: [serve, $PORT, x$PORTAL], {settings}}}\n"
    )
    return load(directory, checks=Checks()).spec.units["main/web"]


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("proxy: 0", "invalid proxy address"),
        ("proxy: 'example.com:80'", "invalid proxy address"),
        ("proxy: {listen: 80, name: 'a; b'}", "invalid host name"),
        ("proxy: {listen: 443, tls: true}", "`tls` requires `name`"),
        ("proxy: 80, listen: {http: 'tcp://127.0.0.1:81'}", "mutually exclusive"),
        ("proxy: 80, data: true, instances: 2", "must not overlap"),
        ("proxy: {listen: 80, overlap: true}, data: true", "cannot overlap"),
        ("proxy: {path: /api}", "requires `listen` or `name`"),
        ("proxy: {listen: 80, path: '/a b; c'}", "invalid path prefix"),
        ("proxy: {listen: 80, path: /a/..}", "invalid path prefix"),
        ("proxy: {name: a.test, tls: yes}", "invalid value"),
        ("proxy: {name: '*.a.test', tls: auto}", "cannot obtain a certificate"),
        ("proxy: {name: a.test, tls: auto, redirect: 0}", "requires an HTTP port"),
        ("proxy: {name: a.test, tls: auto, redirect: 9000}", "already uses port 9000"),
        ("proxy: {name: a.test, tls: auto, acme: {eab_key_id: a}}", "needs `eab_key_id` and `eab_hmac_key`"),
        ("proxy: {name: a.test, tls: auto, acme: {eab_key_id: a, eab_hmac_key: b}}", "a literal password"),
        ("proxy: {name: a.test, tls: auto, acme: {directory: 'http://localhost'}}", "must be an HTTPS URL"),
        ("proxy: 80, instances: 101", "too many instances"),
        ("proxy: 9000", "already uses port 9000"),
    ],
)
def test_invalid_settings_are_rejected(tmp_path: Path, settings: str, message: str) -> None:
    with pytest.raises(ConfigError) as raised:
        service(tmp_path, settings)
    assert any(message in diagnostic.message for diagnostic in raised.value.errors)


@pytest.mark.parametrize("url", ["/up", "http://localhost:9000/up", "http://127.0.0.1:$PORT/up"])
def test_a_run_and_its_checks_use_the_private_port(tmp_path: Path, url: str) -> None:
    unit = service(tmp_path, f"proxy: {{listen: 9000, name: shop.test}}, health: {{http: '{url}'}}")
    launch = expand_unit(unit, RunFacts(str(tmp_path), "main/web#1", 0.0, port=61234))
    assert (launch.argv, launch.env["PORT"]) == (("serve", "61234", "x$PORTAL"), "61234")
    assert launch.health is not None
    assert (launch.health.target, launch.health.headers["Host"]) == ("http://127.0.0.1:61234/up", "shop.test:9000")


def test_names_accept_variables_and_default_to_the_standard_ports(tmp_path: Path) -> None:
    unit = service(tmp_path, "vars: {host: Shop.test}, proxy: {name: ['*.shop.test', '${host}'], path: /a/, tls: true}")
    assert public_urls(unit) == ["https://shop.test/a", "https://*.shop.test/a"]


@pytest.mark.parametrize(
    ("settings", "overlaps"),
    [
        ("proxy: 80", True),
        ("proxy: 80, data: true", False),
        ("proxy: {listen: 80, overlap: false}", False),
        ("proxy: 80, env: {DIR: '${volume:files}'}", False),
        ("proxy: 80, env: {DIR: '${volume:files}'}, instances: 2", True),
        ("proxy: {listen: 80, overlap: true}, env: {DIR: '${volume:files}'}", True),
    ],
)
def test_only_stateless_services_get_a_standby(tmp_path: Path, settings: str, overlaps: bool) -> None:
    assert bool(service(tmp_path, settings).standby_name) == overlaps


@pytest.mark.parametrize(
    ("keys", "is_shared"),
    [("tls: true", True), ("tls: true, listen: '0.0.0.0:443'", True), ("tls: true, listen: 8443", False), ("", False)],
)
def test_a_cluster_serves_https_on_its_own_port(tmp_path: Path, keys: str, is_shared: bool) -> None:
    proxy = service(tmp_path, f"proxy: {{name: shop.test, {keys}}}").proxy
    assert proxy is not None and (is_fronted(proxy, 443), is_fronted(proxy, 0)) == (is_shared, False)


def test_a_stateful_service_waits_for_the_standby_of_its_stateless_past(tmp_path: Path) -> None:
    unit = service(tmp_path, "proxy: {listen: 80, overlap: false}")
    waiting = Instance("main/web", "main/web")
    standby = Instance("main/web.2", "main/web", run=Run("main/web.2#1", 1, "standby", "old", 1, 0.0))
    state = State(spec=PlatformSpec("test", {"main/web": unit}), instances={"main/web": waiting, "main/web.2": standby})
    assert running_predecessor(with_derived(state), waiting) == "main/web.2"
