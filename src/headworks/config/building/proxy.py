"""Builds the `proxy:` of a service, and directs its checks at the private port of each run."""

import os
import re
from collections.abc import Iterable
from ipaddress import ip_address

from msgspec.structs import replace

from headworks.config.building.addresses import is_host
from headworks.config.building.data import mentions
from headworks.config.building.declared import Declared
from headworks.config.building.host_checks import Checks
from headworks.config.building.private_files import secret_reference
from headworks.config.schema.proxy import AcmeSettings, HttpProxy
from headworks.model.specs import Probe, UnitSpec
from headworks.model.supervision.proxy import LETS_ENCRYPT, NO_SERVER_ERROR, PORT_VARIABLE, Acme, ServiceProxy
from headworks.model.supervision.routes import Route, proxy_routes, redirect_routes

PROXIED_INSTANCES_MAX = 100
NAMES_MAX = 20
DRAIN_S, DRAIN_S_MAX = 30.0, 3600.0
STATEFUL_DRAIN_S = 5.0  # new requests wait meanwhile
HOLD_S_MAX = 300.0
_PATH = re.compile(r"(?!.{200})(/[\w~@-][\w.~@-]*|/\.\w[\w.-]*)*/?", re.ASCII)
PRIVATE_URL = f"http://127.0.0.1:{PORT_VARIABLE}"
DEFAULT_CHECK = Probe("http", f"{PRIVATE_URL}/", every_s=0.1, timeout_s=5.0, status=NO_SERVER_ERROR)


def build_proxy(declared: Declared) -> ServiceProxy | None:
    """Return the public addresses of a service, or None if it has no valid ones."""
    proxy = declared.proxy
    if proxy is None:
        return None
    _check_unit(declared)
    names, mode = _names(declared, proxy), proxy.tls.lower()
    if mode not in ("auto", "true", "false"):
        declared.refuse(("proxy", "tls"), f"invalid value `{proxy.tls}`", "write `auto`, `true` or `false`")
    tls, acme = mode in ("auto", "true"), _acme(declared, proxy, names) if mode == "auto" else None
    redirect_port = proxy.redirect if proxy.redirect is not None else 80 if acme else 0
    is_stateful = bool(declared.settings.data or declared.settings.exclusive) or proxy.overlap is False
    drain_s = proxy.drain if proxy.drain is not None else STATEFUL_DRAIN_S if is_stateful else DRAIN_S
    try:
        host, port = _address(proxy.listen or f"0.0.0.0:{443 if tls else 80}")
    except ValueError:
        hint = "write a port such as 8000, or an IP address and a port such as 0.0.0.0:8000"
        declared.refuse(("proxy", "listen"), f"invalid proxy address `{proxy.listen}`", hint)
        return None
    for key, is_wrong, message, hint in (
        ("listen", not (proxy.listen or names), "`proxy` requires `listen` or `name`", "add a port or a host name"),
        ("tls", tls and not names, "`tls` requires `name`", "add the host name of the certificate"),
        ("acme", proxy.acme and not acme, "`acme` has no effect here", "add `tls: auto`"),
        ("redirect", redirect_port and not tls, "`redirect` requires `tls`", "add `tls: auto`"),
        ("redirect", acme and not redirect_port, "`tls: auto` requires an HTTP port", "remove `redirect: 0`"),
        ("redirect", redirect_port == port, "HTTP and HTTPS cannot share a port", "change `listen` or `redirect`"),
        ("path", not _PATH.fullmatch(proxy.path), f"invalid path prefix `{proxy.path}`", "write a path such as /api"),
        ("drain", drain_s > DRAIN_S_MAX, "the drain time is too long", "allowed: at most 1h"),
        ("hold", not 1 <= proxy.hold <= HOLD_S_MAX, "the hold time is out of range", "allowed: 1s to 5m"),
        ("overlap", proxy.overlap and is_stateful, "runs with `data` or `exclusive` cannot overlap", "remove it"),
    ):
        if is_wrong:
            declared.refuse(("proxy", key), message, hint, key=True)
    return ServiceProxy(
        host, port, names[0] if names else "", tls, drain_s, proxy.max_body, tuple(names[1:]), proxy.path.rstrip("/"),
        default_listen=not proxy.listen, strict=not proxy.listen if proxy.strict is None else proxy.strict,
        redirect_port=redirect_port, acme=acme, rate_limit=proxy.rate_limit, log=proxy.log,
        hold_s=proxy.hold if is_stateful else 0.0,
    )  # fmt: skip


def _names(declared: Declared, proxy: HttpProxy) -> list[str]:
    """Wildcards come last. A name whose variable is empty is omitted."""
    if len(proxy.name) > NAMES_MAX:
        declared.refuse(("proxy", "name"), "too many host names", f"allowed: at most {NAMES_MAX}", key=True)
    names = dict.fromkeys(name.lower().removesuffix(".") for name in proxy.name if name)
    for name in names:
        host = name.removeprefix("*.")
        if not (is_host(host) and re.fullmatch(r"[a-z0-9][a-z0-9.-]{0,199}", host)):
            declared.refuse(("proxy", "name"), f"invalid host name `{name}`", "use a name such as shop.example.com")
    return sorted(names, key=lambda name: "*" in name)


def _acme(declared: Declared, proxy: HttpProxy, names: list[str]) -> Acme:
    settings = proxy.acme or AcmeSettings()
    for name in names:
        if "*" in name or "." not in name or name[-1].isdigit():
            hint = "use a fully qualified name without `*`, or `tls: true` with your own certificate"
            declared.refuse(("proxy", "name"), f"`tls: auto` cannot obtain a certificate for `{name}`", hint)
    if not settings.directory.startswith("https://"):
        declared.refuse(("proxy", "acme", "directory"), "the directory must be an HTTPS URL", f"such as {LETS_ENCRYPT}")
    ca = settings.ca and os.path.join(declared.folder("proxy", "acme", "ca"), settings.ca)
    hmac_key, at = "", ("proxy", "acme", "eab_hmac_key")
    if bool(settings.eab_key_id) != bool(settings.eab_hmac_key):
        declared.refuse(at[:2], "external account binding needs `eab_key_id` and `eab_hmac_key`", "set both")
    elif settings.eab_hmac_key:
        hmac_key = secret_reference(declared, settings.eab_hmac_key, at, Checks(), "acme-hmac-key")
    return Acme(settings.directory, settings.email, ca, settings.profile, settings.eab_key_id, hmac_key)


def detect_stateful(units: dict[str, tuple[Declared, UnitSpec]], data_dir: str) -> None:
    """Keep the runs of a single instance apart if it uses a volume or the `${data_dir}` of its deployed app."""
    for name, (declared, spec) in units.items():
        if spec.proxy is None or declared.proxy is None:
            continue
        keeps_files = bool(spec.volumes or (data_dir and mentions(spec, data_dir)))
        has_several = (spec.instances or 1) > 1 or (spec.upgrade is not None and spec.upgrade.surge)
        if keeps_files and declared.proxy.overlap is None and not has_several:
            units[name] = declared, replace(spec, proxy=replace(spec.proxy, hold_s=declared.proxy.hold))
        elif spec.proxy.hold_s and has_several:
            hint = "remove `instances` and `upgrade.surge`; a stateful service has one run at a time"
            declared.refuse(("proxy",), "the runs of this service must not overlap", hint, key=True)


def _address(text: str) -> tuple[str, int]:
    match = re.fullmatch(r"(?:([0-9.]+):|\[([0-9A-Fa-f:]+)\]:)?([0-9]{1,5})", text)
    if match is None or not 1 <= int(match[3]) <= 65535:
        raise ValueError(text)
    return str(ip_address(match[1] or match[2] or "127.0.0.1")), int(match[3])


def _check_unit(declared: Declared) -> None:
    settings = declared.settings
    if settings.listen:
        hint = "remove one of them; with `proxy`, each run listens on its own port"
        declared.refuse(("listen",), "`proxy` and `listen` are mutually exclusive", hint, key=True)
    if "PORT" in settings.env:
        declared.warn(("env", "PORT"), "`PORT` has no effect here", "`proxy` assigns a private port to each run")
    if (settings.instances or 0) > PROXIED_INSTANCES_MAX:
        declared.refuse(("instances",), "too many instances for `proxy`", f"allowed: at most {PROXIED_INSTANCES_MAX}")


def private_target(declared: Declared, kind: str, target: str) -> str:
    """Rewrite a check of a path or of the public port, where an old instance would respond in place of the new one."""
    if declared.proxy is None:
        return target
    host, _, port = map(re.escape, (declared.proxy.listen or f"127.0.0.1:{PORT_VARIABLE}").rpartition(":"))
    local = rf"(?:127\.0\.0\.1|localhost|\[::1\]|{host})"
    if kind == "tcp":
        return PORT_VARIABLE if re.fullmatch(rf"(?:{local}:)?{port}", target) else target
    return re.sub(rf"^(?:https?://{local}:{port}\b|(?=/))", PRIVATE_URL, target)


def check_proxies(units: Iterable[tuple[Declared, UnitSpec]]) -> None:
    """Reject services whose addresses conflict."""
    earlier: list[Route] = []
    for declared, spec in units:
        if spec.proxy is None:
            continue
        routes = [*proxy_routes(declared.name, spec.proxy), *redirect_routes(declared.name, spec.proxy)]
        if rival := next((other for other in earlier if any(map(other.conflicts_with, routes))), None):
            hint = "use another port, or the same `listen` and `tls` with a different `name` or `path`"
            declared.refuse(("proxy",), f"`{rival.unit}` already uses {rival.claim}", hint, key=True)
        earlier += routes
