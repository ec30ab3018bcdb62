"""The join token that `hw node invite` prints and `hw node join` accepts.

It contains the first node's address and the digest of the CA certificate, so the new node need not trust the network. A
single-use secret proves that the new node was invited; the cluster stores only its digest.

    1 byte     the format version, 1
    16 bytes   a prefix of the SHA-256 of the CA certificate
    16 bytes   the secret
    …          the platform name, the first node's name and its address, one per line, in UTF-8
    4 bytes    the CRC-32 of all preceding bytes
"""

import hashlib
import re
import secrets
import zlib
from base64 import b64decode, urlsafe_b64decode, urlsafe_b64encode
from typing import NamedTuple

from headworks.errors import Refused

FORMAT = 1
PART_BYTES = 16
VALID_S = 3600.0


class Invitation(NamedTuple):
    """A decoded join token. `authority` is from `ca_fingerprint`. `address` lists several candidates, separated by
    spaces, until one is known to be reachable (`joining.located`).
    """

    platform: str
    node: str  # the first node
    address: str
    authority: bytes
    token: bytes

    @property
    def word(self) -> str:
        """The encoded join token."""
        texts = "\n".join([self.platform, self.node, self.address]).encode()
        payload = bytes([FORMAT]) + self.authority + self.token + texts
        return urlsafe_b64encode(payload + zlib.crc32(payload).to_bytes(4)).decode().rstrip("=")


def new_token() -> bytes:
    """Generate the secret of a join token."""
    return secrets.token_bytes(PART_BYTES)


def ca_fingerprint(certificate: str) -> bytes:
    """The fingerprint by which a new node verifies the CA certificate."""
    inner = re.sub(r"-----[^-]*-----|\s", "", certificate)
    return hashlib.sha256(b64decode(inner)).digest()[:PART_BYTES]


def read(join_token: str) -> Invitation:
    """Decode a join token. Raises Refused if it is corrupt or has a newer format."""
    join_token = re.sub(r"\s", "", re.split(r"\bjoin\s", join_token)[-1])  # also accepts the whole command line
    try:
        data = urlsafe_b64decode(join_token + "=" * (-len(join_token) % 4))
        payload, checksum = data[:-4], data[-4:]
        if zlib.crc32(payload).to_bytes(4) != checksum:
            raise ValueError("checksum mismatch")
        if payload[0] != FORMAT:
            raise Refused(
                "cannot use the join token: it was created by a newer version of Headworks",
                hint="update Headworks on this machine",
            )
        platform, node, address = payload[1 + 2 * PART_BYTES :].decode().split("\n")
        return Invitation(
            platform, node, address, payload[1 : 1 + PART_BYTES], payload[1 + PART_BYTES : 1 + 2 * PART_BYTES]
        )
    except (ValueError, IndexError) as error:
        hint = "copy the whole line printed by `hw node invite`; nothing was changed"
        raise Refused("cannot read the join token: it is corrupt or incomplete", hint=hint, code="bad_word") from error
