"""The server side of SCRAM (RFC 5802, 7677). Pure, except for random numbers.

The server stores two keys per user, which `keys_of` derives from the password. They suffice to verify a client's proof,
but not to log in.

    exchange = ScramExchange("SCRAM-SHA-256", lookup)
    challenge = exchange.challenge(first)     # the client's first message
    proof = exchange.prove(final)             # its final message; raises Denied unless it authenticates `exchange.user`

An unknown user also gets a stable salt, which prevents user enumeration. Used by `broker/login.py`;
`system/processes/broker_access.py` derives the keys.
"""

import hashlib
import hmac
import os
from base64 import b64decode, b64encode
from collections.abc import Callable

from msgspec import Struct

from headworks.errors import Denied

HASHES = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}  # by mechanism
ITERATIONS = 4096  # Kafka's default, and the minimum that clients accept
SALT_BYTES = NONCE_BYTES = 16


class ScramKeys(Struct, frozen=True):
    """The StoredKey and ServerKey derived from a password."""

    stored: bytes
    server: bytes


Lookup = Callable[[str], tuple[bytes, ScramKeys | None]]  # by user: the salt, and the keys if there is such a user


def salt_of(secret: bytes, user: str) -> bytes:
    """Derive a user's salt from the server's `secret`."""
    return hmac.digest(secret, user.encode(), "sha256")[:SALT_BYTES]


def keys_of(mechanism: str, password: str, salt: bytes) -> ScramKeys:
    """Derive the keys of a password. Takes a few milliseconds, and releases the GIL."""
    name = HASHES[mechanism]
    salted = hashlib.pbkdf2_hmac(name, password.encode(), salt, ITERATIONS)
    client = hmac.digest(salted, b"Client Key", name)
    return ScramKeys(hashlib.new(name, client).digest(), hmac.digest(salted, b"Server Key", name))


class ScramExchange:
    """The state of one authentication exchange."""

    def __init__(self, mechanism: str, lookup: Lookup) -> None:
        self._hash, self._lookup = HASHES[mechanism], lookup
        self.user = ""
        self.keys: ScramKeys | None = None
        self._expected: list[list[str]] = []  # the valid prefixes of the client-final message
        self._signed = ""  # the two preceding messages, which the proofs cover
        self.challenged = False

    def challenge(self, first: bytes) -> bytes:
        """Respond to `n,,n=user,r=nonce` with the nonce, salt and iteration count."""
        binding, _, rest = _text(first).partition(",")
        on_behalf_of, _, bare = rest.partition(",")
        fields = _fields(bare)
        user = fields.get("n", "").replace("=2C", ",").replace("=3D", "=")
        if binding not in ("n", "y") or not user or not fields.get("r") or "m" in fields:
            raise _malformed()
        if on_behalf_of not in ("", f"a={fields['n']}"):
            raise Denied("cannot log in on behalf of another user")
        self.user = user
        salt, self.keys = self._lookup(user)
        nonce = fields["r"] + os.urandom(NONCE_BYTES).hex()
        response = f"r={nonce},s={b64encode(salt).decode()},i={ITERATIONS}"
        header = b64encode(f"{binding},{on_behalf_of},".encode()).decode()
        # librdkafka before 2.6.1, as in Debian's kcat, repeats its own part of the nonce
        self._expected = [[f"c={header}", f"r={own}{nonce}"] for own in ("", fields["r"])]
        self._signed = f"{bare},{response}"
        self.challenged = True
        return response.encode()

    def prove(self, final: bytes) -> bytes:
        """Verify the client's proof, and return the server's signature."""
        before, _, proof = _text(final).rpartition(",p=")
        if before.split(",")[:2] not in self._expected:  # extensions may follow
            raise _malformed()
        signed = f"{self._signed},{before}".encode()
        keys = self.keys or ScramKeys(b"", b"")
        signature = hmac.digest(keys.stored, signed, self._hash)
        try:
            given = b64decode(proof, validate=True)
            client = bytes(a ^ b for a, b in zip(given, signature, strict=True))
        except ValueError:
            raise _malformed() from None
        if not hmac.compare_digest(hashlib.new(self._hash, client).digest(), keys.stored):
            raise Denied("invalid user name or password")
        return b"v=" + b64encode(hmac.digest(keys.server, signed, self._hash))


def _text(message: bytes) -> str:
    try:
        return message.decode()
    except UnicodeDecodeError:
        raise _malformed() from None


def _fields(message: str) -> dict[str, str]:
    return {field[:1]: field[2:] for field in message.split(",") if field[1:2] == "="}


def _malformed() -> Denied:
    return Denied("malformed SCRAM message")
