"""Talks to an ACME authority with Certbot's `acme` library, in a process of its own to keep the system process small.

`ask_authority` starts this module as a program, which reads a `Query` from stdin and prints a `Reply`. nginx answers
the challenge.
"""

import asyncio
import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
lazy from acme import challenges, client, crypto_util, errors, messages
lazy from acme.client import ClientV2
lazy from josepy import jwa, jwk

from headworks import __version__, extras
from headworks.config.outbound import outbound_variables
from headworks.config.secrets import expand_url
from headworks.errors import Error
from headworks.foundation import installer
from headworks.foundation.durations import span
from headworks.home import Layout
from headworks.model.supervision.proxy import ACCOUNT_SECRET, Acme
from headworks.system.cluster.ports.acme_account import new_key
lazy from headworks.foundation.http_session import retry_after_s

REQUEST_S = 30
ORDER_S_MAX = 240.0
RETRY_AFTER_S_MAX = 7 * 86400.0  # the longest rate limit of Let's Encrypt
REASON_CHARS_MAX = 500
# Problems besides the types of RFC 8555, section 6.7.
VALIDATION, UNREACHABLE = "validation", "unreachable"


class Query(msgspec.Struct, frozen=True):
    """An order for `name`, or with `certificate`, a request for its renewal information (RFC 9773)."""

    home: str
    name: str
    acme: Acme
    certificate: str = ""  # the path of its file


class Reply(msgspec.Struct, frozen=True):
    """`reason` is empty after a success."""

    pem: str = ""  # the chain and its new key
    renew_at: float | None = None  # suggested by the authority
    reason: str = ""
    problem: str = ""  # the type, such as `rateLimited`
    retry_after_s: float = 0.0


async def ask_authority(query: Query) -> Reply:
    """Every failure is returned as a reply."""
    if not extras.is_installed("acme"):
        return Reply(reason=f"the ACME library is missing; run {installer.install_command('acme')}")
    pipe = asyncio.subprocess.PIPE
    try:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "headworks.system.proxy.acme_order", stdin=pipe, stdout=pipe, stderr=pipe
        )
    except OSError as error:
        return Reply(reason=f"the ACME client did not start: {error.strerror}")
    try:
        async with asyncio.timeout(ORDER_S_MAX):
            output, errors = await process.communicate(msgspec.json.encode(query))
    except TimeoutError:
        return Reply(reason=f"the authority did not finish the order in {span(ORDER_S_MAX)}", problem=UNREACHABLE)
    finally:
        with suppress(ProcessLookupError):
            process.kill()
    if process.returncode:
        return Reply(reason=errors.decode(errors="replace").strip().rpartition("\n")[2] or "the ACME client was killed")
    return msgspec.json.decode(output, type=Reply)


def execute(query: Query) -> Reply:
    """Make the requests. Changes this process's environment, from which the library takes the proxy and the CAs."""
    responses: list[Any] = []
    try:
        os.environ.update(outbound_variables(query.home, os.environ))
        key = jwk.JWK.load(Path(query.home, Layout.SECRETS, ACCOUNT_SECRET).read_bytes())
        network = client.ClientNetwork(key, alg=jwa.ES256, user_agent=f"headworks/{__version__}", timeout=REQUEST_S)
        network.verify_ssl = query.acme.ca or True  # type: ignore[assignment]
        network.session.hooks["response"].append(lambda response, **_: responses.append(response))
        authority = client.ClientV2(client.ClientV2.get_directory(query.acme.directory, network), network)
        reply = _renewal_information(authority, query) if query.certificate else _order(authority, query)
    except Exception as error:  # the library also passes on the errors of its dependencies
        reply = _failure(error)
    header = responses[-1].headers.get("Retry-After", "") if responses else ""
    if reply.reason and responses and responses[-1].ok:
        header = ""  # it was only the interval for polling the order
    return msgspec.structs.replace(reply, retry_after_s=retry_after_s(header, time.time(), RETRY_AFTER_S_MAX))


def _renewal_information(authority: ClientV2, query: Query) -> Reply:
    suggested, _ = authority.renewal_time(Path(query.certificate).read_bytes())
    return Reply(renew_at=suggested.timestamp() if suggested else None)


def _order(authority: ClientV2, query: Query) -> Reply:
    profile, offered = query.acme.profile, authority.directory.meta.profiles or {}
    if profile and profile not in offered:
        reason = f"the authority has no profile `{profile}`; it offers {', '.join(offered) or 'none'}"
        return Reply(reason=reason, problem="invalidProfile")
    _register(authority, query)
    key = new_key()
    pending = authority.new_order(crypto_util.make_csr(key, [query.name]), profile or None)
    for authorization in pending.authorizations:
        for challenge in authorization.body.challenges if authorization.body.status == messages.STATUS_PENDING else ():
            if isinstance(challenge.chall, challenges.HTTP01):
                authority.answer_challenge(challenge, challenge.response(authority.net.key))
    return Reply(pem=f"{authority.poll_and_finalize(pending).fullchain_pem.strip()}\n{key.decode()}")


def _register(authority: ClientV2, query: Query) -> None:
    """Create the account, or find it if the key has one."""
    acme, binding = query.acme, None
    if acme.eab_key_id:
        assert authority.net.key is not None
        public_key, hmac_key = authority.net.key.public_key(), expand_url(query.home, acme.eab_hmac_key)
        binding = messages.ExternalAccountBinding.from_data(public_key, acme.eab_key_id, hmac_key, authority.directory)
    registration = messages.NewRegistration.from_data(
        email=acme.email or None, terms_of_service_agreed=True, external_account_binding=binding
    )
    try:
        authority.new_account(registration)
    except errors.ConflictError as existing:
        authority.net.account = messages.RegistrationResource(body=messages.Registration(), uri=existing.location)


def _failure(error: BaseException) -> Reply:
    if isinstance(error, errors.IssuanceError):
        error = error.error
    reason, problem = error.message if isinstance(error, Error) else str(error), ""
    if isinstance(error, errors.ValidationError):
        challenges = (challenge for item in error.failed_authzrs for challenge in item.body.challenges)
        causes = [challenge.error for challenge in challenges if challenge.error]
        reason = "; ".join(str(cause.detail) for cause in causes)
        problem = "caa" if any(cause.code == "caa" for cause in causes) else VALIDATION
    elif isinstance(error, messages.Error):
        problem = error.typ.rpartition(":")[2]
    elif hasattr(error, "request") or reason.startswith("Requesting "):  # from `requests`, or reworded by older `acme`
        problem = UNREACHABLE
    return Reply(reason=" ".join(reason.split())[:REASON_CHARS_MAX] or type(error).__name__, problem=problem)


if __name__ == "__main__":
    sys.stdout.buffer.write(msgspec.json.encode(execute(msgspec.json.decode(sys.stdin.buffer.read(), type=Query))))
