"""SCRAM as RFC 5802 describes it, with the example of RFC 7677, and the account behind quotas."""

import hashlib
import hmac
from base64 import b64decode, b64encode

import pytest

from headworks.errors import Denied
from headworks.streams.broker.quotas import Account
from headworks.streams.scram import ScramExchange, keys_of

SALT = b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
FIRST = "n=user,r=rOprNGfwEbeRWgbNEkqO"


def proof_of(password: str, signed: str) -> bytes:
    client = hmac.digest(hashlib.pbkdf2_hmac("sha256", password.encode(), SALT, 4096), b"Client Key", "sha256")
    signature = hmac.digest(hashlib.sha256(client).digest(), signed.encode(), "sha256")
    return bytes(byte ^ other for byte, other in zip(client, signature, strict=True))


def log_in(final: str, password: str = "pencil", more: bytes = b"") -> bytes:
    exchange = ScramExchange("SCRAM-SHA-256", lambda _: (SALT, keys_of("SCRAM-SHA-256", "pencil", SALT)))
    challenge = exchange.challenge(f"n,,{FIRST}".encode()).decode()
    final = final.format(challenge.split(",")[0][2:])
    proof = proof_of(password, f"{FIRST},{challenge},{final}") + more
    return exchange.prove(f"{final},p={b64encode(proof).decode()}".encode())


def test_keys_and_the_test_client_match_the_reference_example() -> None:
    nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    signed = f"{FIRST},r={nonce},s={b64encode(SALT).decode()},i=4096,c=biws,r={nonce}"
    server = hmac.digest(keys_of("SCRAM-SHA-256", "pencil", SALT).server, signed.encode(), "sha256")
    assert b64encode(proof_of("pencil", signed)) == b"dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    assert b64encode(server) == b"6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="


@pytest.mark.parametrize("final", ["c=biws,r={}", "c=biws,r={},x=more", "c=biws,r=rOprNGfwEbeRWgbNEkqO{}"])
def test_a_correct_password_authenticates(final: str) -> None:
    assert log_in(final).startswith(b"v=")


@pytest.mark.parametrize(
    ("final", "password", "more"),
    [
        ("c=biws,r={}", "pen", b""),
        ("c=biws,r={}", "pencil", b"x"),
        ("c=eSws,r={}", "pencil", b""),
        ("c=biws,r=rOprNGfwEbeRWgbNEkqO", "pencil", b""),
    ],
    ids=["password", "length", "binding", "nonce"],
)
def test_wrong_credentials_are_denied(final: str, password: str, more: bytes) -> None:
    with pytest.raises(Denied):
        log_in(final, password, more)


@pytest.mark.parametrize("start", ["n,a=admin,", "p=tls-unique,,", "n,,m=needed,"])
def test_unsupported_scram_features_are_refused(start: str) -> None:
    with pytest.raises(Denied):
        ScramExchange("SCRAM-SHA-256", lambda _: (SALT, None)).challenge(f"{start}{FIRST}".encode())


def test_a_quota_allows_a_one_second_burst_and_then_its_average() -> None:
    account = Account()
    assert [account.charge(1000, 1000, now_ms) for now_ms in (0, 0, 500, 60_000, 60_000)] == [0, 1000, 1500, 0, 1000]
    assert (account.bytes, account.delayed_ms) == (5000, 3000) and account.charge(10**9, None, 60_000) == 0
