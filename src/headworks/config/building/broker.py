"""Builds `broker:`, the users and the authenticated listener of the embedded broker.

The applied configuration holds password references and certificate paths, never their content. Read next:
`system/processes/broker_access.py`, which derives the broker's settings from them.
"""

import os
import re
import time

from headworks.config.building.cluster import server_problem
from headworks.config.building.declared import Declared
from headworks.config.building.host_checks import Checks
from headworks.config.building.pem_files import pem_problems
from headworks.config.building.private_files import secret_reference
from headworks.config.schema.broker import Broker, BrokerUser, ListenerTls
from headworks.errors import Refused
from headworks.model.specs import BrokerSpec, BrokerUserSpec
lazy from headworks.streams.certificate import valid_until  # it loads OpenSSL, which few platforms need here

USERS_MAX = 1000
RATE_BYTES_MIN = 1000
EXPIRY_WARNED_DAYS = 14
_USER = re.compile(r"[\w.@-]{1,64}", re.ASCII)


def build_broker(declared: Declared, settings: Broker | None, streams: str, checks: Checks) -> BrokerSpec | None:
    """Build and validate the broker's spec. `streams` is the streams engine."""
    if settings is None:
        return None
    if not streams.startswith("embedded"):
        hint = "remove `broker:` and manage users in the Kafka cluster"
        declared.refuse(
            ("broker",),
            "the embedded broker does not run because topics are stored in an external Kafka cluster",
            hint,
            key=True,
        )
        return None
    for name in ("listen", "address"):
        text = getattr(settings, name)
        if text.isdecimal():
            declared.refuse(("broker", name), f"`{text}` has no host", f"write HOST:PORT, such as 0.0.0.0:{text}")
        elif text and (problem := server_problem(text)):
            declared.refuse(("broker", name), *problem)
    _check_parts(declared, settings)
    certificate, key = listener_tls(declared, "broker", settings.tls, checks)
    users = {name: _user(declared, name, user, checks) for name, user in settings.users.items()}
    return BrokerSpec(users, settings.listen, settings.address, certificate, key, settings.local_login)


def _check_parts(declared: Declared, settings: Broker) -> None:
    """Check that a listener has TLS, and that the number of users is in range."""
    if settings.listen and settings.tls is None and "tls" not in declared.wrong:
        hint = "add `tls: {certificate: site.pem, key: site.key}`"
        declared.refuse(("broker", "listen"), "passwords and records would cross the network in plain text", hint)
    if not settings.users:
        hint = 'add `users: {central: {password: "${secret:central}", read: ["plc.*"]}}`'
        declared.refuse(("broker",), "no users are defined, so no client could log in", hint, key=True)
    if len(settings.users) > USERS_MAX:
        declared.refuse(("broker", "users"), f"too many users (maximum {USERS_MAX})", "let clients share accounts")


def _user(declared: Declared, name: str, settings: BrokerUser, checks: Checks) -> BrokerUserSpec:
    path = ("broker", "users", name)
    if not _USER.fullmatch(name):
        hint = "use up to 64 letters, digits and `-_.@`"
        declared.refuse(path, f"invalid user name `{name}`", hint, key=True)
    if not (settings.read or settings.write):
        declared.warn(
            path, f"user `{name}` has no read or write permission", 'add `read: ["plc.*"]` or `write: [orders]`'
        )
    for key, rate in (("write_rate", settings.write_rate), ("read_rate", settings.read_rate)):
        if rate is not None and rate < RATE_BYTES_MIN:
            declared.refuse((*path, key), "the quota is too low for a client to work", "use at least `1kB`")
    return BrokerUserSpec(
        secret_reference(declared, settings.password, (*path, "password"), checks, f"{name}.password"),
        tuple(settings.read),
        tuple(settings.write),
        tuple(settings.groups) or (name, f"{name}-*", f"{name}.*"),
        settings.write_rate,
        settings.read_rate,
    )


def listener_tls(declared: Declared, section: str, tls: ListenerTls | None, checks: Checks) -> tuple[str, str]:
    """The absolute paths of the certificate and key in a top-level section."""
    if tls is None:
        return "", ""
    key_path = (section, "tls")
    certificate, key = (
        os.path.normpath(os.path.join(declared.folder(*key_path, name), getattr(tls, name)))
        for name in ("certificate", "key")
    )
    if not checks.machine:
        return certificate, key
    problems = {name: list(pem_problems(path)) for name, path in (("certificate", certificate), ("key", key))}
    for name, file_problems in problems.items():
        for problem in file_problems:
            declared.refuse((*key_path, name), *problem)
    if not any(problems.values()):
        _check_certificate(declared, section, certificate, key)
    return certificate, key


def _check_certificate(declared: Declared, section: str, certificate: str, key: str) -> None:
    path = (section, "tls", "certificate")
    try:
        days = (valid_until(certificate, key) - time.time()) / (24 * 3600)
    except Refused as error:
        declared.refuse(path, error.message, error.hint or "request a new certificate from your CA")
        return
    if days < EXPIRY_WARNED_DAYS:
        declared.warn(path, f"the certificate expires in {int(days)} days", "replace the file; no restart is needed")
