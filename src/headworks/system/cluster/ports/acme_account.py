"""The key of this node's ACME account, which is a local secret.

The response to an HTTP-01 challenge is `TOKEN.THUMBPRINT`. So nginx on any node can answer the challenges of an account
from its thumbprint alone, without a reload.
"""

import hashlib
import threading
from base64 import urlsafe_b64encode
from functools import lru_cache
from pathlib import Path

lazy from cryptography.hazmat.primitives.asymmetric import ec
lazy from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)

from headworks.config.secret_files import SecretFiles
from headworks.home import Layout
from headworks.model.supervision.proxy import ACCOUNT_SECRET

_creation = threading.Lock()


def new_key() -> bytes:
    """A P-256 key in PEM format."""
    return ec.generate_private_key(ec.SECP256R1()).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def account_thumbprint(home: Path) -> str:
    """Create the key if necessary. Empty if it is unusable, which the next order reports. Blocks briefly."""
    path = home / Layout.SECRETS / ACCOUNT_SECRET
    try:
        with _creation:
            if not path.exists():
                SecretFiles(home).write(ACCOUNT_SECRET, new_key().decode(), None)
        return _thumbprint(path.read_bytes())
    except OSError, ValueError, TypeError:
        return ""


@lru_cache(maxsize=1)
def _thumbprint(pem: bytes) -> str:
    """As in RFC 7638."""
    point = load_pem_private_key(pem, None).public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
    jwk = f'{{"crv":"P-256","kty":"EC","x":"{_base64(point[1:33])}","y":"{_base64(point[33:])}"}}'
    return _base64(hashlib.sha256(jwk.encode()).digest())


def _base64(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")
