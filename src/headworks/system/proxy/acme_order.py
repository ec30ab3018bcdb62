"""Orders one certificate with Certbot's `acme` library, in a process of its own to keep the system process small.

    python -m headworks.system.proxy.acme_order ACCOUNT_KEY NAME DIRECTORY EMAIL CA

Prints the chain and its new key, or exits with the reason. nginx answers the challenge.
"""

from __future__ import annotations

import sys
from pathlib import Path

from headworks import __version__
from headworks.system.nodes.ports.acme_account import new_key

REQUEST_S = 30


def order(account_key: str, name: str, directory: str, email: str, ca: str) -> str:
    """Return the content of the certificate's secret."""
    from acme import challenges, client, crypto_util, errors, messages
    from josepy import jwa, jwk

    account = jwk.JWK.load(Path(account_key).read_bytes())
    network = client.ClientNetwork(account, alg=jwa.ES256, user_agent=f"headworks/{__version__}", timeout=REQUEST_S)
    network.verify_ssl = ca or True  # type: ignore[assignment]
    authority = client.ClientV2(client.ClientV2.get_directory(directory, network), network)
    try:
        authority.new_account(messages.NewRegistration.from_data(email=email or None, terms_of_service_agreed=True))
    except errors.ConflictError as existing:
        network.account = messages.RegistrationResource(body=messages.Registration(), uri=existing.location)
    key = new_key()
    pending = authority.new_order(crypto_util.make_csr(key, [name]))
    for authorization in pending.authorizations:
        for challenge in authorization.body.challenges if authorization.body.status == messages.STATUS_PENDING else ():
            if isinstance(challenge.chall, challenges.HTTP01):
                authority.answer_challenge(challenge, challenge.response(account))
    try:
        return f"{authority.poll_and_finalize(pending).fullchain_pem.strip()}\n{key.decode()}"
    except errors.ValidationError as error:
        problems = (challenge.error for item in error.failed_authzrs for challenge in item.body.challenges)
        raise errors.Error("; ".join(str(problem.detail) for problem in problems if problem)) from None
    except errors.IssuanceError as error:
        raise error.error from None


if __name__ == "__main__":
    try:
        print(order(*sys.argv[1:]), end="")
    except Exception as error:  # the library also passes on the errors of its dependencies
        sys.exit(" ".join(str(error).split()) or type(error).__name__)
