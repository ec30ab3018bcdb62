"""The cluster's certificate authority, which signs one certificate per node.

Certificates are valid from 1970 and do not expire, because edge machines have wrong clocks and stay offline for months.
To revoke one, remove the node from the member list, which is checked on each connection.

`cryptography` takes 11 MB of memory and is needed once per node, so `made` runs it in a subprocess: `python -m
headworks.nodes.certificates`, with the task as JSON on stdin.
"""

import json
import subprocess
import sys
from collections.abc import Callable
from typing import Any
lazy from datetime import datetime

lazy from cryptography import x509
lazy from cryptography.hazmat.primitives.asymmetric import ec
lazy from cryptography.hazmat.primitives.hashes import SHA256
lazy from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
lazy from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from headworks.errors import Error, Refused, Unavailable, from_dict
from headworks.nodes.identity import server_name
lazy from headworks.nodes.sealing import public_key, seal, unseal

PROCESS_TIMEOUT_S = 60.0
REQUEST_BYTES_MAX = 8192
KEY_USAGES = (
    "digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement",
    "key_cert_sign", "crl_sign", "encipher_only", "decipher_only",
)  # fmt: skip


def made(task: str, **fields: str) -> dict[str, str]:
    """Run a function of this module or of `sealing.py` in a subprocess. Blocks for about 0.3 s."""
    command = [sys.executable, "-m", "headworks.nodes.certificates"]
    request_json = json.dumps({"task": task, **fields}).encode()
    try:
        process = subprocess.run(
            command, input=request_json, capture_output=True, timeout=PROCESS_TIMEOUT_S, check=False
        )
        result = json.loads(process.stdout)
    except (OSError, ValueError, subprocess.TimeoutExpired) as error:
        detail = process.stderr.decode("utf-8", "replace").strip() if isinstance(error, ValueError) else str(error)
        raise Unavailable(
            f"cannot use the cluster's keys: {detail.rpartition(chr(10))[2]}", hint="try again"
        ) from error
    if "error" in result:
        raise from_dict(result["error"])
    return {name: str(text) for name, text in result.items()}


def first(platform: str, name: str) -> dict[str, str]:
    """Create a CA and the first node's certificate. Returns the result of `sign`, the node's `key`, and the CA."""
    ca, csr = authority(platform), request(name)
    signed = sign(**ca, request=csr["request"], name=name, platform=platform)
    return {**signed, "key": csr["key"], "authority": ca["certificate"], "authority_key": ca["key"]}


def authority(platform: str) -> dict[str, str]:
    """Create a CA, and return its `certificate` and `key`."""
    key = _new_key()
    name = _name(f"authority of {platform}"[:64])
    builder = _certificate_builder(name, name, key.public_key())
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(_usage("key_cert_sign", "crl_sign"), critical=True)
    return {"certificate": _pem(builder.sign(key, _digest())), "key": _key_pem(key)}


def request(name: str) -> dict[str, str]:
    """Create a `key` and a certificate signing `request` for it."""
    key = _new_key()
    signed = x509.CertificateSigningRequestBuilder().subject_name(_name(name)).sign(key, _digest())
    return {"request": _pem(signed), "key": _key_pem(key)}


def sign(certificate: str, key: str, request: str, name: str, platform: str, *, role: str = "") -> dict[str, str]:
    """Sign a node's request with the CA's `certificate` and `key`. Returns the new `certificate` and its `serial`."""
    try:
        csr = x509.load_pem_x509_csr(request[:REQUEST_BYTES_MAX].encode())
        node_key = csr.public_key()
        if not csr.is_signature_valid or not isinstance(node_key, ec.EllipticCurvePublicKey):
            raise ValueError("the signature is invalid or the key type is not supported")
    except ValueError as error:
        raise Refused(f"cannot sign the certificate request: {error}") from error
    ca_certificate, ca_key = (
        x509.load_pem_x509_certificate(certificate.encode()),
        load_pem_private_key(key.encode(), None),
    )
    assert isinstance(ca_key, ec.EllipticCurvePrivateKey)
    host = server_name(name, platform)
    names = [x509.DNSName(host), x509.DNSName(f"*.{host.partition('.')[2]}")]
    builder = _certificate_builder(_name(name, role), ca_certificate.subject, node_key, ca_key.public_key())
    builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    builder = builder.add_extension(_usage("digital_signature"), critical=True)
    usages = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    signed = builder.add_extension(usages, critical=False).sign(ca_key, _digest())
    return {"certificate": _pem(signed), "serial": f"{signed.serial_number:X}"}


def _certificate_builder(
    subject: x509.Name, issuer: x509.Name, key: Any, signer: Any = None
) -> x509.CertificateBuilder:
    """A builder with the fields that all certificates share."""
    builder = x509.CertificateBuilder(issuer, subject, key, x509.random_serial_number())
    builder = builder.not_valid_before(datetime(1970, 1, 1)).not_valid_after(datetime(9999, 12, 31, 23, 59, 59))
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    signed_by = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer or key)
    return builder.add_extension(signed_by, critical=False)


def _usage(*names: str) -> x509.KeyUsage:
    return x509.KeyUsage(**{name: name in names for name in KEY_USAGES})


def _name(text: str, role: str = "") -> x509.Name:
    unit = [x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, role)] if role else []
    return x509.Name([*unit, x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _new_key() -> Any:
    return ec.generate_private_key(ec.SECP256R1())


def _digest() -> Any:
    return SHA256()


def _pem(signed: Any) -> str:
    return str(signed.public_bytes(Encoding.PEM).decode())


def _key_pem(key: Any) -> str:
    return str(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode())


def _task(name: str) -> Callable[..., dict[str, str]]:
    tasks: tuple[Callable[..., dict[str, str]], ...] = first, request, sign, public_key, seal, unseal
    return next(task for task in tasks if task.__name__ == name)


if __name__ == "__main__":
    given = json.load(sys.stdin)
    answer: dict[str, Any]
    try:
        answer = _task(given.pop("task"))(**given)
    except Error as error:
        answer = {"error": error.to_dict()}
    json.dump(answer, sys.stdout)
