"""Real restic repositories whose keys are cheap to derive. Otherwise each command spends half a second on scrypt."""

import base64
import hashlib
import json
import os
import tempfile
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
from cryptography.hazmat.primitives.poly1305 import Poly1305

from headworks.config.secrets import read_secret

KEY_SECRET = "backup.admin.password"
CHUNKER_POLYNOMIAL = "3da3358b4dc173"  # any irreducible polynomial of degree 53
CHEAP_SCRYPT = {"N": 2, "r": 1, "p": 1}


def create_repository(path: Path, *passwords: str) -> None:
    """An empty repository with a key for each password, oldest first."""
    for name in ("data", "index", "keys", "locks", "snapshots"):
        (path / name).mkdir(parents=True)
    master = os.urandom(64)
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": CHUNKER_POLYNOMIAL}
    (path / "config").write_bytes(_encrypt(master, config))
    secrets = {"encrypt": _base64(master[:32]), "mac": {"k": _base64(master[32:48]), "r": _base64(master[48:])}}
    for day, password in enumerate(passwords, 1):
        _write_key(path, password, {"created": f"2020-01-{day:02}T00:00:00Z", "kdf": "scrypt"}, secrets)


def password_of(home: Path) -> str:
    """The current password of a platform's repository."""
    password = read_secret(str(home), KEY_SECRET)
    assert password, "the platform has no off-site backups"
    return password


def create_repository_for(home: Path, path: Path) -> None:
    """Create the repository that a platform would otherwise create with its first backup."""
    create_repository(path, password_of(home))


def weaken_key(repository: Path, password: str) -> None:
    """Replace the one key that restic itself has created with a cheap one. No restic may be running."""
    keys = {path: json.loads(path.read_bytes()) for path in (repository / "keys").iterdir()}
    (path,) = (path for path, key in keys.items() if key["N"] > CHEAP_SCRYPT["N"])
    secrets = _decrypt(_derive(password, keys[path]), base64.b64decode(keys[path]["data"]))
    _write_key(repository, password, keys[path], secrets)
    path.unlink()


def upload_repository(path: Path, s3: Any, bucket: str, prefix: str) -> None:
    """Copy the files of a repository to S3."""
    for file in filter(Path.is_file, path.rglob("*")):
        s3.put_object(Bucket=bucket, Key=f"{prefix}/{file.relative_to(path)}", Body=file.read_bytes())


def weaken_key_on_s3(s3: Any, bucket: str, prefix: str, password: str) -> None:
    """As `weaken_key`, for a repository on S3."""
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory)
        (copy / "keys").mkdir()
        for entry in s3.list_objects_v2(Bucket=bucket, Prefix=f"{prefix}/keys/")["Contents"]:
            content = s3.get_object(Bucket=bucket, Key=entry["Key"])["Body"].read()
            (copy / "keys" / Path(entry["Key"]).name).write_bytes(content)
            s3.delete_object(Bucket=bucket, Key=entry["Key"])
        weaken_key(copy, password)
        upload_repository(copy, s3, bucket, prefix)


def largest_pack(repository: Path) -> Path:
    return max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size)


def corrupt(pack: Path) -> None:
    pack.chmod(0o600)
    with pack.open("r+b") as file:
        file.write(bytes(1000))


def _write_key(repository: Path, password: str, metadata: dict, secrets: dict) -> None:
    key = metadata | CHEAP_SCRYPT | {"salt": _base64(os.urandom(64))}
    content = json.dumps(key | {"data": _base64(_encrypt(_derive(password, key), secrets))}).encode()
    (repository / "keys" / hashlib.sha256(content).hexdigest()).write_bytes(content)


def _derive(password: str, key: dict) -> bytes:
    salt = base64.b64decode(key["salt"])
    return Scrypt(salt, length=64, n=key["N"], r=key["r"], p=key["p"]).derive(password.encode())


def _decrypt(key: bytes, data: bytes) -> dict:
    nonce, ciphertext = data[:16], data[16:-16]
    return json.loads(Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).decryptor().update(ciphertext))


def _encrypt(key: bytes, value: dict) -> bytes:
    """AES-256-CTR with a Poly1305-AES tag."""
    nonce = os.urandom(16)
    ciphertext = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(json.dumps(value).encode())
    pad = Cipher(algorithms.AES(key[32:48]), modes.ECB()).encryptor().update(nonce)
    return nonce + ciphertext + Poly1305.generate_tag(key[48:] + pad, ciphertext)


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
