"""Obtains and renews the certificates of services with `tls: auto`.

Each host name has its own certificate, stored as a secret, so backups contain it. The secret also names the authority
that issued it. In a cluster, one node orders it (`published.acme_orderers`), and the others receive the secret.

Read next: `acme_order.py`, `acme_failures.py`.
"""

import asyncio
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from math import inf
from pathlib import Path
from typing import NamedTuple

from headworks.config.certificates import Certificate, parse_certificate, read_certificate, with_source
from headworks.errors import Conflict, Error, NotFound, Unavailable
from headworks.foundation.durations import span
from headworks.home import Layout
from headworks.model.health.conditions import Condition, Kind
from headworks.model.supervision.proxy import LETS_ENCRYPT, Acme, certificate_secret
from headworks.system.cluster.ports.published_ports import reporting_errors
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat
from headworks.system.proxy.acme_failures import FailedOrder, FailureFile
from headworks.system.proxy.acme_order import Query, Reply, ask_authority
from headworks.system.proxy.reconciler import AutomaticName, ProxyReconciler
from headworks.system.secrets.distribution import SecretDistribution

RENEW_FRACTION = 1 / 3  # of the lifetime remains when a certificate is renewed
CHECK_S = 3600.0
BUSY_S = 5.0  # while a certificate is due
SETTLE_S = 5.0  # for the other nodes to learn the thumbprint
ADVICE_S, ADVICE_S_MIN, ADVICE_S_MAX = 6 * 3600.0, 3600.0, 86400.0  # between requests for renewal information
SERVED_S_MAX, SERVED_POLL_S, HANDSHAKE_S = 60.0, 0.2, 5.0


class _Advice(NamedTuple):
    """The authority's renewal information for the certificate with this serial number."""

    serial: int
    renew_at: float
    expires_at: float  # monotonic


def is_due(certificate: Certificate | None, name: str, acme: Acme, now: float) -> bool:
    """Whether a host name needs a new certificate."""
    if certificate is None or certificate.problem(name, now) or _has_other_source(certificate, acme):
        return True
    return now > _due_at(certificate)


def _has_other_source(certificate: Certificate, acme: Acme) -> bool:
    """A certificate of unknown source is kept, unless its issuer reveals that browsers reject it."""
    if certificate.source:
        return certificate.source != acme.source
    return acme.directory == LETS_ENCRYPT and "(STAGING)" in certificate.issuer


def _due_at(certificate: Certificate) -> float:
    return certificate.not_after - RENEW_FRACTION * (certificate.not_after - certificate.not_before)


class CertificateRenewal:
    """Keeps a valid certificate for each name in `ProxyReconciler.automatic`."""

    def __init__(self, home: Path, controller: Controller, proxy: ProxyReconciler, secrets: SecretDistribution) -> None:
        self._home, self._conditions, self._proxy, self._secrets = home, controller.conditions, proxy, secrets
        self._failures = FailureFile(home / Layout.ACME_FAILURES)
        self._advice: dict[str, _Advice] = {}
        self._ordering = asyncio.Lock()

    async def follow(self) -> None:
        """Run until cancelled."""
        await repeat(reporting_errors(self._turn, self._conditions, "acme"), self._proxy.certificates_changed)

    async def renew_now(self, name: str) -> Certificate:
        """Order a certificate despite the backoff, and return it once nginx serves it."""
        async with self._ordering:
            automatic, failures = self._orderable(name), await asyncio.to_thread(self._failures.load)
            previous = failures.pop(name, None)
            if previous is not None and (wait_s := previous.requested_wait_s(automatic.acme)):
                message = f"cannot renew the certificate of {name}: the authority accepts no order for {span(wait_s)}"
                raise Unavailable(message, hint=previous.reason)
            failure = await self._renew(name, automatic, previous)
            await asyncio.to_thread(self._failures.save, failures | ({name: failure} if failure else {}))
            issued = await asyncio.to_thread(read_certificate, self._file_of(name))
        self._proxy.certificates_changed.set()
        if failure is not None:
            raise Unavailable(f"cannot renew the certificate of {name}: {failure.reason}", hint=failure.hint(name))
        deadline = time.monotonic() + SERVED_S_MAX
        while issued is None or await _served_certificate(name, automatic) != issued.serial:
            if time.monotonic() > deadline:
                message = f"the new certificate of {name} is stored, but the proxy does not serve it"
                raise Unavailable(message, hint=f"see `hw why {automatic.unit}`")
            await asyncio.sleep(SERVED_POLL_S)
        return issued

    def _orderable(self, name: str) -> AutomaticName:
        names, failure = self._proxy.automatic or {}, f"cannot renew the certificate of {name}"
        if name not in names:
            hint = f"use one of {', '.join(sorted(names))}" if names else "start the service, and see `hw status`"
            raise NotFound(f"{failure}: this node serves no such name with `tls: auto`", hint=hint)
        if names[name].may_order:
            return names[name]
        if names[name].is_shared:
            hint = f"run the command on the first node by name that runs {names[name].unit}"
            raise Conflict(f"{failure}: another node orders it", hint=hint)
        raise Unavailable(f"{failure}: the HTTP port for the challenge is unavailable", hint="see `hw status`")

    async def _turn(self) -> float | None:
        async with self._ordering:
            if (names := self._proxy.automatic) is None:
                return None
            await self._renew_due(names)
            due, failures = await asyncio.to_thread(self._due, names), await asyncio.to_thread(self._failures.load)
        self._conditions.set("acme", list(self._report(names, due, failures)))
        return BUSY_S if due else await asyncio.to_thread(self._pause_s, names) if names else None

    async def _renew_due(self, names: Mapping[str, AutomaticName]) -> None:
        if shared := [name for name in await asyncio.to_thread(self._due, names) if names[name].is_shared]:
            await self._secrets.request([certificate_secret(name) for name in shared])  # another node may have it
        self._advice = {name: advice for name, advice in self._advice.items() if name in names}
        for name in names.keys() - await asyncio.to_thread(self._due, names):
            if names[name].may_order:
                await self._adopt(name, names[name])
                await self._update_advice(name, names[name].acme)
        due = await asyncio.to_thread(self._due, names)
        saved = await asyncio.to_thread(self._failures.load)
        failures = {name: item for name, item in saved.items() if _still_applies(item, names.get(name), name in due)}
        if failures != saved:
            await asyncio.to_thread(self._failures.save, failures)
        for name in due:
            previous = failures.get(name)
            if not names[name].may_order or (previous and previous.is_delaying):
                continue
            self._conditions.set("acme", list(self._report(names, due, failures)))
            await asyncio.sleep(SETTLE_S if names[name].is_shared else 0)
            failures = {other: item for other, item in failures.items() if other != name}
            if failure := await self._renew(name, names[name], previous):
                failures[name] = failure
            if failure or previous:
                await asyncio.to_thread(self._failures.save, failures)

    def _pause_s(self, names: Mapping[str, AutomaticName]) -> float:
        """Until the next renewal. Private authorities issue certificates that last minutes."""
        pause_s = CHECK_S
        for name in names:
            if certificate := read_certificate(self._file_of(name)):
                pause_s = min(pause_s, min(_due_at(certificate), self._advised_at(name, certificate)) - time.time())
        return max(1.0, pause_s)

    def _due(self, names: Mapping[str, AutomaticName]) -> dict[str, Certificate | None]:
        certificates, now = {name: read_certificate(self._file_of(name)) for name in names}, time.time()
        return {
            name: certificate
            for name, certificate in certificates.items()
            if is_due(certificate, name, names[name].acme, now) or now > self._advised_at(name, certificate)
        }

    def _file_of(self, name: str) -> Path:
        return self._home / Layout.SECRETS / certificate_secret(name)

    def _advised_at(self, name: str, certificate: Certificate | None) -> float:
        advice = self._advice.get(name)
        return advice.renew_at if advice and certificate and advice.serial == certificate.serial else inf

    async def _update_advice(self, name: str, acme: Acme) -> None:
        """An authority advises an early renewal if it revokes a certificate. Without advice, the dates decide."""
        certificate, advice = await asyncio.to_thread(read_certificate, self._file_of(name)), self._advice.get(name)
        if certificate is None or (advice is not None and time.monotonic() < advice.expires_at):
            return
        reply = await ask_authority(Query(str(self._home), name, acme, str(self._file_of(name))))
        valid_s = min(max(reply.retry_after_s or ADVICE_S, ADVICE_S_MIN), ADVICE_S_MAX)
        renew_at = reply.renew_at or self._advised_at(name, certificate)
        self._advice[name] = _Advice(certificate.serial, renew_at, time.monotonic() + valid_s)

    async def _adopt(self, name: str, automatic: AutomaticName) -> None:
        """Take over a certificate that names no authority, predates the cluster, or was installed by hand.

        It is attributed to the current authority, so that only a later change renews it.
        """
        pem = await asyncio.to_thread(self._file_of(name).read_bytes)
        copy = await asyncio.to_thread(self._secrets.files.copy, certificate_secret(name))
        certificate = parse_certificate(pem)
        if automatic.is_shared and copy.version is None:
            await self._store(name, automatic, pem.decode())
        elif certificate is not None and not certificate.source:
            with suppress(Error, OSError, ValueError):  # it remains usable, and the next turn tries again
                await self._store(name, automatic, pem.decode())

    async def _renew(self, name: str, automatic: AutomaticName, previous: FailedOrder | None) -> FailedOrder | None:
        reply = await ask_authority(Query(str(self._home), name, automatic.acme))
        if not reply.reason:
            try:
                await self._accept(name, automatic, reply.pem)
                return None
            except (Error, OSError) as error:
                reply = Reply(reason=error.message if isinstance(error, Error) else str(error))
        count = previous.count + 1 if previous else 1
        return FailedOrder(automatic.acme, count, time.time(), reply.reason, reply.problem, reply.retry_after_s)

    async def _accept(self, name: str, automatic: AutomaticName, pem: str) -> None:
        issued = parse_certificate(with_source(pem, automatic.acme.source).encode())
        if issued is None or is_due(issued, name, automatic.acme, time.time()):  # the next order would follow at once
            problem = issued.problem(name, time.time()) if issued else "is unreadable"
            raise Unavailable(f"the new certificate {problem or 'is already due for renewal'}; check the clock")
        await self._store(name, automatic, pem)
        self._advice[name] = _Advice(issued.serial, inf, time.monotonic() + ADVICE_S)  # bad advice causes no loop

    async def _store(self, name: str, automatic: AutomaticName, pem: str) -> None:
        value, is_local = with_source(pem, automatic.acme.source), not automatic.is_shared
        await self._secrets.change(certificate_secret(name), value, local=is_local, force=True, restart=False)

    def _report(
        self,
        names: Mapping[str, AutomaticName],
        due: Mapping[str, Certificate | None],
        failures: dict[str, FailedOrder],
    ) -> Iterator[Condition]:
        for name, certificate in due.items():
            unit, is_usable = names[name].unit, certificate is not None and not certificate.problem(name, time.time())
            fix = f"make {name} resolve to this platform, and open its HTTP port"
            if failure := failures.get(name):
                text = f"cannot {'renew' if certificate else 'obtain'} the certificate of {name}: {failure.reason}"
                fix = f"{failure.hint(name)}; the retry delay is {span(failure.delay_s)}"
                if failure.requested_wait_s(names[name].acme):
                    fix += ", as the authority requests"
                else:
                    fix += f", or run `hw secret renew {name}` to retry now"
            elif not is_usable:
                text = f"{name} is waiting for its certificate"
            elif certificate is not None and _has_other_source(certificate, names[name].acme):
                text = f"{name} is waiting for a certificate from {names[name].acme.directory}"
            else:
                continue
            yield Condition(
                f"acme:{name}", text, fix, f"hw why {unit}", (unit,), kind=Kind.CERTIFICATE if is_usable else Kind.FAULT
            )


def _still_applies(failure: FailedOrder, automatic: AutomaticName | None, needs_certificate: bool) -> bool:
    if automatic is None:  # after a restart, a name is absent until its service is ready
        return failure.is_delaying
    return failure.requested_wait_s(automatic.acme) > 0 or (needs_certificate and failure.acme == automatic.acme)


async def _served_certificate(name: str, automatic: AutomaticName) -> int | None:
    """The serial number that a client of this node receives. Its issuer may be unknown here, so it is not verified."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    try:
        async with asyncio.timeout(HANDSHAKE_S):
            _, writer = await asyncio.open_connection(*automatic.address, ssl=context, server_hostname=name)
    except OSError:
        return None
    with closing(writer):
        pem = ssl.DER_cert_to_PEM_cert(writer.get_extra_info("ssl_object").getpeercert(binary_form=True))
    certificate = parse_certificate(pem.encode())
    return certificate.serial if certificate else None
