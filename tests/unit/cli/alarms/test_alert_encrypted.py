"""`hw alert mail` with encryption, against the SMTP server of aiosmtpd."""

import json
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Message
from aiosmtpd.smtp import AuthResult, LoginPassword

from headworks.cli.main import main
from support.ports import free_port

EVENT = {"kind": "RunFailed", "about": "main/backup", "at": 1_790_000_000.0, "text": "main/backup#1 ended: exit 3"}


class Kept(Message):
    """Keeps the subjects of mails."""

    def __init__(self) -> None:
        super().__init__()
        self.subjects: list[str] = []

    def handle_message(self, message: Any) -> None:
        self.subjects.append(message["Subject"])


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """A self-signed certificate for 127.0.0.1, with its key."""
    folder = tmp_path_factory.mktemp("certificate")
    cert, key = folder / "cert.pem", folder / "key.pem"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=localhost"]
    more = ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(cert)]
    subprocess.run([*command, *more], check=True, capture_output=True)
    return cert, key


@pytest.fixture(autouse=True)
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The environment of a run that was started for one failure."""
    (tmp_path / "home/runtime").mkdir(parents=True)
    (tmp_path / "home/runtime/platform").write_text("mine")
    (tmp_path / "records").write_text(json.dumps({"topic": "events", "value": EVENT}) + "\n")
    monkeypatch.setenv("HEADWORKS_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("HEADWORKS_RECORDS", str(tmp_path / "records"))
    monkeypatch.setenv("SMTP_PASSWORD", "word")
    monkeypatch.delenv("HEADWORKS_SOCKET", raising=False)


@contextmanager
def server(certificate: tuple[Path, Path], encryption: str) -> Iterator[tuple[str, Kept]]:
    """A server that takes mail only over TLS and from the user `hw`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificate)

    def authenticated(_server: Any, _session: Any, _envelope: Any, _mechanism: str, data: Any) -> AuthResult:
        return AuthResult(success=isinstance(data, LoginPassword) and data.password == b"word", handled=False)

    kept = Kept()
    controller = Controller(
        kept,
        "127.0.0.1",
        free_port(),
        ssl_context=context if encryption == "--tls" else None,
        tls_context=context if encryption == "--starttls" else None,
        require_starttls=encryption == "--starttls",
        auth_required=True,
        auth_require_tls=encryption == "--starttls",
        authenticator=authenticated,
    )
    controller.start()
    try:
        yield f"127.0.0.1:{controller.port}", kept
    finally:
        controller.stop()


@pytest.mark.filterwarnings("ignore:Requiring AUTH")  # aiosmtpd does not see that a connection began with TLS
@pytest.mark.parametrize("encryption", ["--starttls", "--tls"])
def test_an_encrypted_mail_arrives_only_where_the_certificate_is_trusted(
    certificate: tuple[Path, Path],
    encryption: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    with server(certificate, encryption) as (server_address, kept):
        words = ["alert", "mail", "--to", "ops@example.org", "--server", server_address, encryption, "--user", "hw"]
        assert main(words) == 1
        assert "cannot verify the certificate of 127.0.0.1" in " ".join(capsys.readouterr().err.split())
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate[0]))
        assert main(words) == 0
        monkeypatch.setenv("SMTP_PASSWORD", "wrong")
        assert main(words) == 1
        assert "check --user and the password" in " ".join(capsys.readouterr().err.split())
        assert len(kept.subjects) == 1 and "backup failed: exit 3" in kept.subjects[0]
