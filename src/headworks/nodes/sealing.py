"""Encrypts a value so that only one node can read it: X25519, HKDF-SHA256 and AES-256-GCM.

A sealed value is the sender's ephemeral public key, followed by the ciphertext. The node derives its key pair from the
private key of its certificate, so it stores no further secret. Keys and sealed values are in hexadecimal.

The system process calls these functions through `certificates.made`.
"""

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from headworks.errors import Corrupt

KEY_BYTES = 32
NONCE = bytes(12)  # each key encrypts a single value


def public_key(node_key: str) -> dict[str, str]:
    """The `key` for `seal`. `node_key` is the private key of the node's certificate."""
    return {"key": _private_key(node_key).public_key().public_bytes_raw().hex()}


def seal(recipient: str, label: str, value: str) -> dict[str, str]:
    """The result, `sealed`, opens only under the same `label`. Raises Corrupt for an invalid key."""
    ephemeral = X25519PrivateKey.generate()
    sender = ephemeral.public_key().public_bytes_raw()
    try:
        shared = ephemeral.exchange(X25519PublicKey.from_public_bytes(bytes.fromhex(recipient)))
    except ValueError:
        raise Corrupt(f"cannot encrypt {label}: the node's key is invalid") from None
    ciphertext = _cipher(shared, sender, recipient).encrypt(NONCE, value.encode(), label.encode())
    return {"sealed": (sender + ciphertext).hex()}


def unseal(node_key: str, label: str, sealed: str) -> dict[str, str]:
    """The `value`. Raises Corrupt if it is damaged or for another node."""
    try:
        data = bytes.fromhex(sealed)
        sender, ciphertext = data[:KEY_BYTES], data[KEY_BYTES:]
        shared = _private_key(node_key).exchange(X25519PublicKey.from_public_bytes(sender))
        cipher = _cipher(shared, sender, public_key(node_key)["key"])
        return {"value": cipher.decrypt(NONCE, ciphertext, label.encode()).decode()}
    except ValueError, InvalidTag:
        raise Corrupt(f"cannot decrypt {label}: it is damaged, or for a former node of this name") from None


def _private_key(node_key: str) -> X25519PrivateKey:
    return X25519PrivateKey.from_private_bytes(_derived(node_key.encode(), b"sealing key"))


def _cipher(shared: bytes, sender: bytes, recipient: str) -> AESGCM:
    return AESGCM(_derived(shared, b"sealed value" + sender + bytes.fromhex(recipient)))


def _derived(secret: bytes, purpose: bytes) -> bytes:
    return HKDF(SHA256(), KEY_BYTES, None, b"headworks " + purpose).derive(secret)
