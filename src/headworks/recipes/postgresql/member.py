"""The commands of a member with `nodes:`. They configure Patroni, which makes all decisions about failover.

An only member runs without Patroni, and so without the store. When more are added, it registers its data in the store,
and the others clone it. A new service starts in the same way, from its first member.
"""

import json
import os
import re
import secrets
import shutil
import signal
import subprocess
import sys
import time
from base64 import b64decode, b64encode
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, NoReturn
from urllib.parse import urlsplit

lazy from patroni.dcs import get_dcs

HERE, PGDATA = Path(__file__).parent, Path(os.environ["PGDATA"])
JOINED = PGDATA.parent / "patroni-password"  # exists while Patroni manages the data
MEMBERS = [line.split() for line in os.environ["MEMBERS"].splitlines()]
OWN = next(member for member in MEMBERS if member[0] == os.environ["MEMBER_ID"])
NAME, PORT, API_PORT = f"{OWN[1]}-{OWN[0]}", OWN[2], OWN[3]
ROLE = "headworks_patroni"  # has its own password, so that the administrator's can be rotated
POLL_S = 1.0
POOL_POLL_S = 0.5
API_TIMEOUT_S = 5.0
SWITCHOVER_S = 60.0
LEADER_TTL_S_MIN = 7  # leaves Patroni a second for each member of the store
FAILOVER_SLOTS_VERSION = 17
PRIMARY_S = 60.0  # how long one attempt to update the accounts waits for a primary
NO_RESTART = 78


def _configuration(password: str) -> dict[str, Any]:
    store, login = urlsplit(os.environ["STORE_URL"]), {"username": ROLE, "password": password}
    namespace, _, scope = store.path.rpartition("/")
    hosts, api = store.netloc.rpartition("@")[2], f"127.0.0.1:{API_PORT}"
    return {
        "name": NAME,
        "namespace": namespace,
        "scope": scope,
        "log": {"level": "WARNING"},
        "watchdog": {"mode": "off"},
        "etcd3": {"hosts": hosts, "username": store.username, "password": store.password},
        "restapi": {"listen": api, "connect_address": api, "authentication": login},
        "postgresql": {
            "listen": f"127.0.0.1:{PORT}",
            "connect_address": f"127.0.0.1:{PORT}",
            "data_dir": str(PGDATA),
            "pgpass": str(PGDATA.parent / "pgpass"),
            "authentication": {"superuser": login, "replication": login},
            "basebackup": {"checkpoint": "fast"},
            "use_pg_rewind": True,
            "remove_data_directory_on_rewind_failure": True,
            "pg_hba": [f"host {names} 127.0.0.1/32 scram-sha-256" for names in ("all all", f"replication {ROLE}")],
        },
    }


def _shared_settings(options: tuple[str, ...]) -> dict[str, Any]:
    """Patroni's dynamic configuration. Every majority contains a member with all acknowledged commits."""
    lines = [*(option.removeprefix("--") for option in options), *os.environ["SETTINGS"].splitlines()]
    parameters = {name.lower(): value for name, _, value in (line.partition("=") for line in lines)}
    if parameters["shared_buffers"] == "auto":
        parameters["shared_buffers"] = f"{int(os.environ.get('HEADWORKS_MEMORY_LIMIT') or 512 << 20) // 4096}kB"
    if _server_version() >= FAILOVER_SLOTS_VERSION and parameters["wal_level"] == "logical":
        parameters = {"sync_replication_slots": "on", "hot_standby_feedback": "on", **parameters}
    check = ["postgres", "-C", "port", "--config-file=/dev/null", "--log_min_messages=fatal", "-D", str(PGDATA.parent)]
    check += [f"--{name}={value}" for name, value in parameters.items()]
    if subprocess.run(check, stdout=subprocess.DEVNULL, check=False).returncode:
        _refuse("correct the `settings` of the service")
    ttl = os.environ["LEADER_TTL"]
    if not ttl.isdecimal() or int(ttl) < LEADER_TTL_S_MIN:
        _refuse(f"`leader_ttl` must be a number of seconds, at least {LEADER_TTL_S_MIN}")
    kept_slots = ["headworks_backup", *os.environ["KEEP_SLOTS"].replace(",", " ").split()]
    return {
        "ttl": int(ttl),  # it must be at least loop_wait + 2 * retry_timeout
        "loop_wait": 1,
        "retry_timeout": (int(ttl) - 1) // 2,
        "failsafe_mode": True,  # without the store, a primary continues while it reaches all members
        "primary_start_timeout": 20,
        "primary_stop_timeout": 30,  # then a hung server is killed
        "maximum_lag_on_failover": 2**62,  # a synchronous standby lacks only WAL that was never acknowledged
        "member_slots_ttl": 7 * 86400,  # keeps WAL for an absent standby, up to max_slot_wal_keep_size
        "synchronous_mode": True,
        "synchronous_mode_strict": True,
        "synchronous_node_count": len(MEMBERS) // 2,
        "max_timelines_history": 100,
        "ignore_slots": [*({"name": name} for name in kept_slots), {"type": "logical", "plugin": "pgoutput"}],
        "postgresql": {"parameters": {"unix_socket_directories": "", "max_replication_slots": 20, **parameters}},
    }


def _server_version() -> int:
    return int(re.findall(r"\d+", subprocess.check_output(["postgres", "-V"], text=True))[0])


def _refuse(message: str) -> NoReturn:
    sys.stderr.write(f"{message}\n")
    sys.exit(NO_RESTART)


def _save_password(password: str) -> None:
    staged = JOINED.with_suffix(".new")
    staged.write_text(password)
    subprocess.run(["sync", staged], check=True)
    staged.rename(JOINED)
    subprocess.run(["sync", JOINED.parent], check=True)


def _register(store: Any, options: tuple[str, ...]) -> None:
    """Make this member's data the origin of the service. The key `sync` lets no other member become the primary."""
    if status := subprocess.run(["sh", HERE / "run.sh", *options], env=os.environ | {"PREPARE": "1"}).returncode:  # noqa: PLW1510
        sys.exit(status)
    password = secrets.token_hex(24)
    script = (
        f"DO $$ BEGIN IF to_regrole('{ROLE}') IS NULL THEN CREATE ROLE {ROLE}; END IF; END $$\n"
        f"ALTER ROLE {ROLE} LOGIN SUPERUSER REPLICATION PASSWORD '{password}'\n"
    )
    single = ["postgres", "--single", "--exit_on_error=on", "--log_min_error_statement=panic", "postgres"]
    subprocess.run(single, input=script.encode(), stdout=subprocess.DEVNULL, check=True)
    control = subprocess.check_output(["pg_controldata"], env=os.environ | {"LC_ALL": "C"}, text=True)
    system_id = control.partition("Database system identifier:")[2].split()[0]
    store.delete_cluster()
    if not (store.write_sync_state(NAME, None, 0) and store.initialize(create_new=True, sysid=system_id)):
        sys.exit("cannot register the service in the store")
    _save_password(password)


def _join(store: Any, options: tuple[str, ...]) -> str:
    """Wait until the service is in the store, and return the password of Patroni's role."""
    key, client, is_reported = store.client_path("password"), store._client, False

    def read(path: str) -> list[dict[str, str]]:
        return list(client.prefix(path).get("kvs", ()))

    origin = PGDATA.parent / "unpublished"  # exists from the registration until the others can join
    if MEMBERS[0] == OWN and not JOINED.exists() and (PGDATA.exists() or not read(key)):
        origin.touch()
        subprocess.run(["sync", origin.parent], check=True)
        _register(store, options)
    if origin.exists() and JOINED.exists():
        client.put(key, JOINED.read_text())
        origin.unlink()
    # A new member waits for a leader, because the password may remain from before a recovery.
    while not (PGDATA.exists() or read(store.leader_path)) or not (stored := read(key)):
        if not is_reported:
            hint = (
                "if the store was lost, run `hw service recover`" if JOINED.exists() else "a new member needs a primary"
            )
            sys.stderr.write(f"waiting for the service to appear in the store; {hint}\n")
        is_reported = True
        time.sleep(POLL_S)
    return b64decode(stored[0]["value"]).decode()


def recover() -> None:
    """Prepare this member to be the only one."""
    if not (PGDATA / "PG_VERSION").exists():
        _refuse("this member has no copy of the data")
    _leave_patroni()


def _leave_patroni() -> None:
    """Take the data out of Patroni's management. The next start replays all WAL, and accepts writes."""
    if not JOINED.exists():
        return
    if not (PGDATA / "PG_VERSION").exists():
        _refuse("this member has no copy of the data")
    with suppress(FileNotFoundError):
        (PGDATA / "postgresql.base.conf").rename(PGDATA / "postgresql.conf")
    for name in ("standby.signal", "recovery.signal", "patroni.dynamic.json"):
        (PGDATA / name).unlink(missing_ok=True)
    for slot in PGDATA.glob("pg_replslot/*"):
        shutil.rmtree(slot)
    subprocess.run(["sync", "-f", PGDATA], check=True)
    JOINED.unlink()
    subprocess.run(["sync", JOINED.parent], check=True)


def run(*options: str) -> None:
    """Start this member with these server options."""
    for variable in ("PGHOST", "PGTARGETSESSIONATTRS", "PGCONNECT_TIMEOUT"):
        del os.environ[variable]
    os.environ["PGPORT"] = PORT
    if len(MEMBERS) == 1:
        _leave_patroni()
        os.execvp("sh", ["sh", str(HERE / "run.sh"), *options])
    if JOINED.exists() and (PGDATA.parent / "snapshot-state").exists():
        _refuse(
            "a restored member may lack commits; run `hw service replace`, or `hw service recover` if most are lost"
        )
    settings = _shared_settings(options)
    store: Any = get_dcs(settings | _configuration(""))
    _save_password(password := _join(store, options))
    if not store.set_config_value(json.dumps(settings)):
        sys.exit("cannot write the settings to the store")
    if not _server_pid():
        (PGDATA / "postmaster.pid").unlink(missing_ok=True)
    _exec_patroni(password, str(HERE / "start_patroni.py"))


def control(*arguments: str) -> None:
    """Run patronictl."""
    if not os.environ["STORE_URL"] or not JOINED.exists():
        sys.exit("Patroni does not run on this member")
    _exec_patroni(JOINED.read_text(), "-c", "from patroni.ctl import ctl; ctl(prog_name='patronictl')", *arguments)


def _exec_patroni(password: str, *arguments: str) -> None:
    env = {name: value for name, value in os.environ.items() if not name.startswith(("PG", "STORE_URL"))}
    env["PATRONI_CONFIGURATION"] = json.dumps(_configuration(password))
    os.execve(sys.executable, [sys.executable, *arguments], env)


def _set_admin_password() -> str:
    """Returns the reason for a failure."""
    if not JOINED.exists():
        return "this member has not joined the service"
    script = (
        "SET log_min_error_statement = panic;\nSELECT pg_advisory_lock(1);\n"
        "\\set new `printenv NEW`\nALTER ROLE postgres PASSWORD :'new';"
    )
    env = os.environ | {"NEW": os.environ["PGPASSWORD"], "PGUSER": ROLE, "PGPASSWORD": JOINED.read_text()}
    psql = ["psql", "-Xqw", "-v", "ON_ERROR_STOP=1", "postgres"]
    result = subprocess.run(psql, input=script, env=env, capture_output=True, text=True, check=False)
    return result.stderr or "psql failed" if result.returncode else ""


def accounts() -> None:
    """Apply the administrator's password and the accounts on the primary."""
    os.environ["PGOPTIONS"] = "-c idle_session_timeout=60s -c idle_in_transaction_session_timeout=60s"  # frees locks
    deadline = time.monotonic() + PRIMARY_S
    while len(MEMBERS) > 1 and (problem := _set_admin_password()):
        if time.monotonic() > deadline:
            sys.exit(problem)
        time.sleep(POLL_S)
    os.execvp("sh", ["sh", str(HERE / "accounts.sh")])


def _request(path: str, body: object = None, timeout_s: float = API_TIMEOUT_S) -> tuple[int, str]:
    """Call this member's Patroni; with a `body`, as a POST. Raises OSError or HTTPException."""
    with closing(HTTPConnection("127.0.0.1", int(API_PORT), timeout=timeout_s)) as connection:
        if body is None:
            connection.request("GET", path)
        else:
            login = b64encode(f"{ROLE}:{JOINED.read_text()}".encode()).decode()
            connection.request("POST", path, json.dumps(body), {"Authorization": f"Basic {login}"})
        response = connection.getresponse()
        return response.status, response.read().decode(errors="replace")


def _is_primary(*, default: bool) -> bool:
    if len(MEMBERS) == 1:
        return True
    try:
        return _request("/primary")[0] == 200
    except ConnectionRefusedError:
        return False
    except OSError, HTTPException:
        return default


def leader() -> None:
    """Succeed on the primary."""
    sys.exit(not _is_primary(default=False))


def step_down() -> None:
    """Hand the primary's role to a synchronous standby, and wait until this member follows it."""
    deadline = time.monotonic() + SWITCHOVER_S
    try:
        status, text = _request("/switchover", {"leader": NAME}, SWITCHOVER_S)
        if status != 200:
            sys.exit(text)
        while json.loads(_request("/patroni")[1]).get("replication_state") != "streaming":
            if time.monotonic() > deadline:
                return  # the role has moved, and the `synced` check reports this member
            time.sleep(POLL_S)
    except (OSError, HTTPException) as error:
        sys.exit(f"Patroni does not respond: {error}")


def copy_again() -> None:
    """Replace the data of this standby with a copy of the primary's. Patroni refuses that without another leader."""
    status, text = _request("/reinitialize", {"force": False})
    if status != 200:
        sys.exit(text)


def _responds(port: str, database: str) -> bool:
    """Whether a server responds to a login, if only with a refusal."""
    command = ["pg_isready", "-q", "-t", "8", "-p", port, "-d", f"dbname={database} target_session_attrs=any"]
    return subprocess.run(command, check=False).returncode <= 1


def _server_pid() -> int:
    """0 if no server runs. It is negative in single-user mode, in which Patroni lets a former primary recover."""
    with suppress(OSError, ValueError, IndexError):  # after a power cut, the PID may belong to another process
        pid = int((PGDATA / "postmaster.pid").read_text().split()[0])
        if PGDATA.samefile(f"/proc/{abs(pid)}/cwd"):
            return pid
    return 0


def health() -> None:
    """Fail if the server or Patroni hangs. Neither has to run, because they wait for the store."""
    if len(MEMBERS) == 1:
        os.execvpe("sh", ["sh", str(HERE / "health.sh")], os.environ | {"PGPORT": PORT})
    if _server_pid() > 0 and not _responds(PORT, "postgres"):
        sys.exit("PostgreSQL does not respond")
    try:
        _request("/liveness")  # its status would also report a slow store
    except TimeoutError:
        sys.exit("Patroni does not respond")
    except OSError, HTTPException:
        return


def pool_health(port: str) -> None:
    """Fail if this member is the primary and its PgBouncer does not respond."""
    if _is_primary(default=False) and not _responds(port, "pgbouncer"):
        sys.exit("PgBouncer does not respond")


def pool() -> None:
    """Run PgBouncer while this member is the primary. It would hide a change of roles from its clients."""
    process, env = None, os.environ | {"PGPORT": PORT}
    signal.signal(signal.SIGINT, lambda *_: sys.exit())
    try:
        while process is None or process.poll() is None:
            is_primary = _is_primary(default=process is not None)
            if is_primary and process is None:
                process = subprocess.Popen(["sh", HERE / "pgbouncer.sh"], env=env)
            elif process is not None and not is_primary:
                process.kill()
                process.wait()
                process = None
            time.sleep(POOL_POLL_S)
        sys.exit(process.returncode or 1)
    finally:
        if process is not None:
            process.kill()


if __name__ == "__main__":
    os.umask(0o077)
    globals()[sys.argv[1]](*sys.argv[2:])
