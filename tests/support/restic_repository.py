"""Real restic repositories whose keys are cheap to derive. Otherwise each command spends half a second on scrypt."""

import base64
import hashlib
import json
import os
from pathlib import Path

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

CHUNKER_POLYNOMIAL = "3da3358b4dc173"  # any irreducible polynomial of degree 53


def create_repository(path: Path, *passwords: str) -> None:
    """An empty repository with a key for each password, oldest first."""
    for name in ("data", "index", "keys", "locks", "snapshots"):
        (path / name).mkdir(parents=True)
    master = os.urandom(64)
    config = {"version": 1, "id": os.urandom(32).hex(), "chunker_polynomial": CHUNKER_POLYNOMIAL}
    (path / "config").write_bytes(_encrypt(master, config))
    secrets = {"encrypt": _base64(master[:32]), "mac": {"k": _base64(master[32:48]), "r": _base64(master[48:])}}
    for day, password in enumerate(passwords, 1):
        salt = os.urandom(64)
        derived = hashlib.scrypt(password.encode(), salt=salt, n=2, r=1, p=1, dklen=64)
        key = {"created": f"2020-01-{day:02}T00:00:00Z", "kdf": "scrypt", "N": 2, "r": 1, "p": 1}
        content = json.dumps(key | {"salt": _base64(salt), "data": _base64(_encrypt(derived, secrets))}).encode()
        (path / "keys" / hashlib.sha256(content).hexdigest()).write_bytes(content)


def largest_pack(repository: Path) -> Path:
    return max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size)


def corrupt(pack: Path) -> None:
    pack.chmod(0o600)
    with pack.open("r+b") as file:
        file.write(bytes(1000))


def _encrypt(key: bytes, value: dict) -> bytes:
    """AES-256-CTR with a Poly1305-AES tag."""
    nonce = os.urandom(16)
    ciphertext = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(json.dumps(value).encode())
    pad = Cipher(algorithms.AES(key[32:48]), modes.ECB()).encryptor().update(nonce)
    return nonce + ciphertext + Poly1305.generate_tag(key[48:] + pad, ciphertext)


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
