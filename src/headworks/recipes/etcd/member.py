"""The commands of the etcd recipe. They use the JSON gateway, so that no password appears in a command line."""

import hashlib
import json
import os
import ssl
import sys
import time
from contextlib import closing, suppress
from datetime import datetime
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, NamedTuple
lazy from ipaddress import IPv4Address

lazy from cryptography import x509
lazy from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
lazy from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

TIMEOUT_S = 10.0
RETRY_S = 0.5
OPTIONS = (
    "--logger=zap",
    "--log-level=error",  # etcd warns about every rejected request, such as one with an expired lease
    "--snapshot-count=10000",  # bounds the log in memory
    "--auto-compaction-retention=2h",
    "--bcrypt-cost=4",  # the password is random, and clients log in again at each failover
    "--pre-vote",  # a returning member does not depose the leader
)


class Member(NamedTuple):
    """A line of $MEMBERS."""

    id: str
    node: str
    port: str
    peer: str

    @property
    def peer_url(self) -> str:
        """The URL that identifies it in etcd's member list."""
        return f"https://127.0.0.1:{self.peer}"


def _members(variable: str) -> list[Member]:
    return [Member(*line.split()) for line in os.environ.get(variable, "").splitlines() if line]


def _own() -> Member:
    return next(m for m in _members("MEMBERS") + _members("FORMER_MEMBERS") if m.id == os.environ["MEMBER_ID"])


def _request(member: Member, path: str, token: str = "", **body: Any) -> Any:
    with closing(HTTPConnection("127.0.0.1", int(member.port), timeout=TIMEOUT_S)) as connection:
        connection.request("POST", f"/v3/{path}", json.dumps(body), {"Authorization": token} if token else {})
        response = connection.getresponse()
        if response.status != 200:
            raise HTTPException(f"{path} failed on {member.node}: {response.read().decode(errors='replace')}")
        return json.load(response)


def _log_in(member: Member) -> str:
    return str(_request(member, "auth/authenticate", name="root", password=os.environ["PASSWORD"])["token"])


def _enable_authentication() -> None:
    """Waits for the quorum. All members do this concurrently, so any step may have been done already."""
    steps = {
        "auth/user/add": {"name": "root", "password": os.environ["PASSWORD"]},
        "auth/role/add": {"name": "root"},
        "auth/user/grant": {"user": "root", "role": "root"},
        "auth/enable": {},
    }
    while True:
        try:
            _log_in(_own())
            return
        except (OSError, HTTPException) as error:
            if "invalid user ID or password" in str(error):
                sys.exit("etcd rejects the administrator's password; restore the previous value of the secret")
            for path, body in steps.items() if "not enabled" in str(error) else ():
                with suppress(OSError, HTTPException):
                    _request(_own(), path, **body)
        time.sleep(RETRY_S)


def _write_peer_certificate() -> None:
    """Peer ports have no passwords, and any local user can reach them. All members derive the same TLS key."""
    key = Ed25519PrivateKey.from_private_bytes(hashlib.sha256(f"etcd peer {os.environ['PASSWORD']}".encode()).digest())
    name = x509.Name.from_rfc4514_string("CN=etcd peer")
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), 1)
        .not_valid_before(datetime.fromisoformat("1970-01-01"))
        .not_valid_after(datetime.fromisoformat("9999-01-01"))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.IPAddress(IPv4Address("127.0.0.1"))]), critical=False)
        .sign(key, None)
    )
    Path("peer.crt").write_bytes(certificate.public_bytes(Encoding.PEM))
    Path("peer.key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


def _remove_former(via: Member) -> list[str]:
    """Returns the peer URLs of the remaining members."""
    token, former = _log_in(via), {member.peer_url for member in _members("FORMER_MEMBERS")}
    listed = {entry["peerURLs"][0]: entry["ID"] for entry in _request(via, "cluster/member/list", token)["members"]}
    for url in former & listed.keys():
        _request(via, "cluster/member/remove", token, ID=listed.pop(url))
    return list(listed)


def _join(own: Member) -> list[Member]:
    """Register a new member, and return the resulting members. etcd accepts none while it lists a lost one."""
    while True:
        for via in set(_members("MEMBERS")) - {own}:
            try:
                if own.peer_url not in (urls := _remove_former(via)):
                    _request(via, "cluster/member/add", _log_in(via), peerURLs=[own.peer_url])
                return [member for member in _members("MEMBERS") if member == own or member.peer_url in urls]
            except (OSError, HTTPException) as error:
                sys.stderr.write(f"cannot join through {via.node} yet: {error}\n")
        time.sleep(10 * RETRY_S)


def _exec_server(port: str, *options: str) -> None:
    url = f"http://127.0.0.1:{port}"
    common = (f"--name=member-{_own().id}", "--data-dir=etcd", f"--listen-client-urls={url}")
    if os.uname().machine == "aarch64":  # required before etcd 3.5
        os.environ["ETCD_UNSUPPORTED_ARCH"] = "arm64"
    del os.environ["PASSWORD"]
    os.execvp("etcd", ("etcd", *common, f"--advertise-client-urls={url}", *OPTIONS, *options))


def run() -> None:
    """Start this member."""
    if os.environ.get("HEADWORKS_DUMP"):
        sys.exit("a restored member cannot vote; run `hw store host`, or `hw store recover` if the majority is lost")
    own, initial, state = _own(), _members("FOUNDERS"), "new"
    if own not in initial:
        initial, state = [own] if Path("etcd/member/wal").exists() else _join(own), "existing"
    _write_peer_certificate()
    if not os.fork():  # twice, because etcd reaps no children
        if not os.fork():
            _enable_authentication()
        return
    os.wait()
    _exec_server(
        own.port,
        f"--listen-peer-urls={own.peer_url}",
        f"--initial-advertise-peer-urls={own.peer_url}",
        f"--initial-cluster={','.join(f'member-{member.id}={member.peer_url}' for member in initial)}",
        f"--initial-cluster-state={state}",
        f"--initial-cluster-token={os.environ['CLUSTER_ID']}",
        "--peer-cert-file=peer.crt",
        "--peer-key-file=peer.key",
        "--peer-trusted-ca-file=peer.crt",
        "--peer-client-cert-auth",
    )


def standalone(port: str) -> None:
    """Serve a copy of a member's data without its peers."""
    _exec_server(port, "--force-new-cluster", "--listen-peer-urls=unix://localhost:0")


def alive() -> None:
    """The peer port responds even without a quorum."""
    context = ssl.create_default_context(cafile="peer.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the certificate is its own authority
    context.load_cert_chain("peer.crt", "peer.key")
    with closing(HTTPSConnection("127.0.0.1", int(_own().peer), timeout=TIMEOUT_S, context=context)) as connection:
        connection.request("GET", "/version")
        connection.getresponse().read()


def synced() -> None:
    """A login is a log entry, so it succeeds only on a member that has caught up and requires authentication."""
    _log_in(_own())


def leave() -> None:
    """Remove the former members."""
    _remove_former(_own())


if __name__ == "__main__":
    os.umask(0o077)
    os.chdir(os.environ["DATA_DIR"])
    try:
        globals()[sys.argv[1]](*sys.argv[2:])
    except (OSError, HTTPException) as failure:
        sys.exit(str(failure))
