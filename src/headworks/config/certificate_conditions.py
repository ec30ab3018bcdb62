"""Conditions of the TLS certificates that the operator renews: those of services and of clients.

The broker reports its own certificate (`streams/broker/problem_reports.py`).
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from headworks.config.certificates import Certificate, read_certificate
from headworks.config.cluster_connection import connection_of
from headworks.connector_api.registry import parse_address
from headworks.errors import Error
from headworks.foundation.durations import span
from headworks.foundation.file_timeouts import map_with_timeout
from headworks.home import Layout
from headworks.model.health.conditions import Condition, Kind
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.supervision.proxy import certificate_secret
from headworks.names import short

READ_TIMEOUT_S = 2.0  # a file may be on a hung network mount
WARNING_S = 14 * 86_400.0
WARNING_FRACTION = 0.25  # of the lifetime, if that is shorter: short-lived certificates are renewed late


class _Use(NamedTuple):
    id: str
    label: str
    file: Path
    units: tuple[str, ...] = ()
    host: str = ""  # the name that clients verify
    is_automatic: bool = False


def certificate_conditions(home: Path, spec: PlatformSpec | None, now: float) -> Iterator[Condition]:
    """Report certificates that clients reject, or soon will. Reads files."""
    uses = list({use.id: use for use in _uses(home, spec)}.values())
    for use, certificate in zip(
        uses, map_with_timeout(read_certificate, [use.file for use in uses], READ_TIMEOUT_S), strict=True
    ):
        if not isinstance(certificate, Certificate):
            continue  # the component that loads it reports an unreadable file
        left_s, lifetime_s = certificate.not_after - now, certificate.not_after - certificate.not_before
        problem = certificate.problem(use.host, now)
        if problem or left_s < min(WARNING_S, lifetime_s * WARNING_FRACTION):
            yield Condition(
                f"certificate:{use.id}",
                f"the certificate of {use.label} {problem or f'expires in {span(left_s)}'}",
                "see why its renewal fails with `hw status`"
                if use.is_automatic
                else f"write a new certificate and its key to {use.file}",
                affects=use.units,
                kind=Kind.CERTIFICATE,
                failed=bool(problem),
            )


def _uses(home: Path, spec: PlatformSpec | None) -> Iterator[_Use]:
    secrets = home / Layout.SECRETS
    with suppress(OSError):  # a server terminates TLS for the published services of all nodes
        settings = (home / Layout.NGINX_FOLDER / "nginx.conf").read_text()
        for file in sorted(secrets.glob("*.pem")):
            if f"server_name {file.stem};" in settings.replace('"', ""):
                yield _Use(file.stem, file.stem, file, host=file.stem)
    if spec is None:
        return
    if spec.sql is not None and spec.sql.certificate:
        yield _Use("sql", "the SQL endpoint", Path(spec.sql.certificate))
    for unit in spec.units.values():
        if unit.proxy is not None and unit.proxy.tls and unit.here != ():
            for name in unit.proxy.names:
                yield _Use(
                    name, name, secrets / certificate_secret(name), (unit.full_name,), name, unit.proxy.acme is not None
                )
        if unit.stage is not None and unit.here != ():
            yield from _client_certificates(unit)
    with suppress(Error):
        cluster = connection_of(home, spec.engines.get("streams", "embedded"))
        if cluster is not None and cluster.certificate:
            yield _Use("kafka", "the Kafka client", Path(cluster.certificate))


def _client_certificates(unit: UnitSpec) -> Iterator[_Use]:
    assert unit.stage is not None
    for number, address in enumerate(unit.stage.addresses):
        with suppress(ValueError):
            options = parse_address(address).options if "cert" in address else {}
            if name := options.get("certificate") or options.get("sslcert"):
                label = f"the stage {short(unit.full_name)}"
                yield _Use(f"{unit.full_name}:{number}", label, Path(unit.directory, name), (unit.full_name,))
