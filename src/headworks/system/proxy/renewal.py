"""Obtains and renews the certificates of services with `tls: auto`.

Each host name has its own certificate, stored as a secret, so backups contain it. In a cluster, one node orders it
(`published.acme_orderers`), and the others receive the secret. Failures are saved, so that a restart does not reset
the backoff: authorities limit failed validations.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks import extras
from headworks.config.certificates import Certificate, parse_certificate, read_certificate
from headworks.errors import Error, Unavailable
from headworks.foundation import files
from headworks.foundation.durations import span
from headworks.home import Layout
from headworks.model.conditions import Condition, Kind
from headworks.model.proxy import ACCOUNT_SECRET, Acme, certificate_secret
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat
from headworks.system.nodes.ports.published_ports import reporting_errors
from headworks.system.proxy.reconciler import AutomaticName, ProxyReconciler
from headworks.system.secrets.distribution import SecretDistribution

RENEW_FRACTION = 1 / 3  # of the lifetime remains when a certificate is renewed
RETRY_S, RETRY_FACTOR, RETRY_S_MAX = 60.0, 3, 3600.0
CHECK_S = 3600.0
BUSY_S = 5.0  # while a certificate is due
SETTLE_S = 5.0  # for the other nodes to learn the thumbprint
ORDER_S_MAX = 240.0
ORDER_MODULE = "headworks.system.proxy.acme_order"


class _Failure(msgspec.Struct, frozen=True):
    acme: Acme
    count: int
    at: float
    reason: str

    @property
    def delay_s(self) -> float:
        return min(RETRY_S_MAX, RETRY_S * RETRY_FACTOR ** min(self.count - 1, 10))

    @property
    def is_delaying(self) -> bool:
        return self.at <= time.time() < self.at + self.delay_s


def is_due(certificate: Certificate | None, name: str, now: float) -> bool:
    """Whether a host name needs a new certificate."""
    if certificate is None or certificate.problem(name, now):
        return True
    return now > _due_at(certificate)


def _due_at(certificate: Certificate) -> float:
    return certificate.not_after - RENEW_FRACTION * (certificate.not_after - certificate.not_before)


class CertificateRenewal:
    """Keeps a valid certificate for each name in `ProxyReconciler.automatic`."""

    def __init__(self, home: Path, controller: Controller, proxy: ProxyReconciler, secrets: SecretDistribution) -> None:
        self._home, self._conditions, self._proxy, self._secrets = home, controller.conditions, proxy, secrets
        self._file = home / Layout.ACME_FAILURES
        self._unsaved: dict[str, _Failure] | None = None  # while the disk is full

    async def follow(self) -> None:
        """Run until cancelled."""
        await repeat(reporting_errors(self._turn, self._conditions, "acme"), self._proxy.certificates_changed)

    async def _turn(self) -> float | None:
        if (names := self._proxy.automatic) is None:
            return None
        if shared := [name for name in await asyncio.to_thread(self._due, names) if names[name].is_shared]:
            await self._secrets.request([certificate_secret(name) for name in shared])  # another node may have it
        due = await asyncio.to_thread(self._due, names)
        saved = await asyncio.to_thread(self._load)
        failures = {  # after a restart, a name is absent until its service is ready
            name: failure
            for name, failure in saved.items()
            if (name in due and failure.acme == names[name].acme) or (name not in names and failure.is_delaying)
        }
        for name in names.keys() - due:
            await self._distribute(name, names[name])
        for name in due:
            failure = failures.get(name)
            if not names[name].may_order or (failure and failure.is_delaying):
                continue
            self._conditions.set("acme", list(self._report(names, due, failures)))
            await asyncio.sleep(SETTLE_S if names[name].is_shared else 0)
            try:
                await self._renew(name, names[name])
            except (Error, OSError) as error:
                reason = error.message if isinstance(error, Error) else str(error)
                failures[name] = _Failure(names[name].acme, failure.count + 1 if failure else 1, time.time(), reason)
        if failures != saved:
            await asyncio.to_thread(self._save, failures)
        due = await asyncio.to_thread(self._due, names)
        self._conditions.set("acme", list(self._report(names, due, failures)))
        return BUSY_S if due else await asyncio.to_thread(self._pause_s, names) if names else None

    def _pause_s(self, names: Mapping[str, AutomaticName]) -> float:
        """Until the next renewal. Private authorities issue certificates that last minutes."""
        certificates = (read_certificate(self._home / Layout.SECRETS / certificate_secret(name)) for name in names)
        return min([CHECK_S, *(max(1.0, _due_at(item) - time.time()) for item in certificates if item is not None)])

    def _due(self, names: Mapping[str, AutomaticName]) -> dict[str, Certificate | None]:
        directory, now = self._home / Layout.SECRETS, time.time()
        certificates = {name: read_certificate(directory / certificate_secret(name)) for name in names}
        return {name: certificate for name, certificate in certificates.items() if is_due(certificate, name, now)}

    async def _distribute(self, name: str, automatic: AutomaticName) -> None:
        """Distribute a certificate that was obtained before the cluster existed, or installed by hand."""
        secret = certificate_secret(name)
        is_responsible = automatic.is_shared and automatic.may_order
        if is_responsible and (await asyncio.to_thread(self._secrets.files.copy, secret)).version is None:
            pem = await asyncio.to_thread((self._home / Layout.SECRETS / secret).read_text)
            await self._secrets.change(secret, pem, local=False, force=True, restart=False)

    async def _renew(self, name: str, automatic: AutomaticName) -> None:
        if not extras.is_installed("acme"):
            raise Unavailable(f"the ACME library is missing; run {extras.install_command('acme')}")
        pem = await _order(self._home / Layout.SECRETS / ACCOUNT_SECRET, name, automatic.acme)
        if is_due(issued := parse_certificate(pem), name, time.time()):  # storing it would order the next one at once
            problem = issued.problem(name, time.time()) if issued else "is unreadable"
            raise Unavailable(f"the new certificate {problem or 'is already due for renewal'}; check the clock")
        is_local = not automatic.is_shared
        await self._secrets.change(certificate_secret(name), pem.decode(), local=is_local, force=True, restart=False)

    def _report(
        self, names: Mapping[str, AutomaticName], due: Mapping[str, Certificate | None], failures: dict[str, _Failure]
    ) -> Iterator[Condition]:
        for name, certificate in due.items():
            unit, is_usable = names[name].unit, certificate is not None and not certificate.problem(name, time.time())
            fix = f"make {name} resolve to this platform, and open its HTTP port"
            if failure := failures.get(name):
                text = f"cannot {'renew' if certificate else 'obtain'} the certificate of {name}: {failure.reason}"
                fix += f"; the retry delay is {span(failure.delay_s)}, or delete {self._file} to retry now"
            elif not is_usable:
                text = f"{name} is waiting for its certificate"
            else:
                continue
            yield Condition(
                f"acme:{name}", text, fix, f"hw why {unit}", (unit,), kind=Kind.CERTIFICATE if is_usable else Kind.FAULT
            )

    def _load(self) -> dict[str, _Failure]:
        with suppress(OSError, msgspec.DecodeError):
            return self._unsaved or msgspec.json.decode(self._file.read_bytes(), type=dict[str, _Failure])
        return {}

    def _save(self, failures: dict[str, _Failure]) -> None:
        self._unsaved = failures
        with suppress(OSError):
            files.replace(self._file, msgspec.json.encode(failures), durable=True)
            self._unsaved = None


async def _order(account_key: Path, name: str, acme: Acme) -> bytes:
    arguments = "-m", ORDER_MODULE, account_key, name, acme.directory, acme.email, acme.ca
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(sys.executable, *arguments, stdout=pipe, stderr=pipe)
    try:
        async with asyncio.timeout(ORDER_S_MAX):
            pem, errors = await process.communicate()
    except TimeoutError:
        raise Unavailable(f"the authority did not finish the order in {span(ORDER_S_MAX)}") from None
    finally:
        with suppress(ProcessLookupError):
            process.kill()
    if process.returncode:
        raise Unavailable(errors.decode(errors="replace").strip().rpartition("\n")[2] or "the ACME client was killed")
    return pem
