"""A PostgreSQL server beyond loopback must prove its identity. It runs in a private network namespace."""

import os
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from headworks.connectors.postgresql.runtime.database import PostgresqlDatabase
from headworks.errors import Unavailable
from support.certificates import self_signed
from support.postgresql import NO_SYNC, USER, postgresql
from support.waiting import TIMEOUT_S

ADDRESS, NAME = "192.0.2.1", "db.test"


def is_encrypted(url: str) -> bool:
    with closing(PostgresqlDatabase(url)) as database:
        database.connect()
        return bool(database.select("select ssl from pg_stat_ssl where pid = pg_backend_pid()")[0][0])


def connect_in_namespace() -> None:
    subprocess.run(["sh", "-ec", f"ip link set lo up; ip address add {ADDRESS}/32 dev lo"], check=True)
    with postgresql((*NO_SYNC, "-c", "listen_addresses=*")) as server:
        data = server.folder / "data"
        (data / "pg_hba.conf").write_text("host all all 0.0.0.0/0 trust\n")
        server.kill()
        server.start()
        url = f"postgresql://{USER}@{NAME}:{server.port}/postgres?hostaddr={ADDRESS}"
        with pytest.raises(Unavailable, match=r"SSL was required.*insecure=true"):
            is_encrypted(url)
        assert not is_encrypted(f"{url}&insecure=true")

        for name in ("server.crt", "server.key"):
            (data / name).touch(0o600)
            shutil.chown(data / name, "postgres")
        pem = self_signed(NAME, -1, 1)
        (data / "server.crt").write_text(pem)
        (data / "server.key").write_text(pem)
        server.ask("alter system set ssl = on")
        server.kill()
        server.start()
        with pytest.raises(Unavailable, match=r"certificate.*sslrootcert=FILE"):
            is_encrypted(url)
        assert is_encrypted(f"{url}&sslrootcert={data}/server.crt")
        os.environ["SSL_CERT_FILE"] = f"{data}/server.crt"
        assert is_encrypted(url)
        with pytest.raises(Unavailable, match="does not match host name"):
            is_encrypted(url.replace(NAME, "other.test"))


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root: a network namespace")
def test_a_remote_server_is_verified_unless_the_address_opts_out(tmp_path: Path) -> None:
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "PYTHONPATH": str(Path(__file__).parents[2])}
    command = ["unshare", "--net", sys.executable, __file__]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=5 * TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stderr


if __name__ == "__main__":
    connect_in_namespace()
