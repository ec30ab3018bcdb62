"""Clusters of machines that boot.sh has set up: traffic through port 443, and the recovery of servers."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from support import conda, exclusive
from support.boot_sh import (
    HOME,
    NAME,
    SHOP,
    WEB,
    build_kit,
    join,
    listening,
    nodes,
    pair,
    preinstall,
    programs,
)
from support.debian_machines import Machine, only_443, traffic
from support.debian_programs import fetched, unpacked
from support.node_topics import WRITER, lines
from support.postgresql import program
from support.recovery_steps import follow_manual
from support.restic_repository import password_of, weaken_key
from support.tidy import ROOT
from support.waiting import wait_for

SSHD = "openssh-server", "openssh-client", "openssh-sftp-server", "libwrap0", "runit-helper"
PLATFORM = "/etc/headworks/platform.yaml"
AS_NODE = "runuser -u headworks --"
PSQL = "psql -XAt -h /tmp -U postgres"
STOP = "stop: {signal: INT}"  # of PostgreSQL, which then does not wait for its clients
CLIENTS = """
import json, psycopg, threading
from concurrent.futures import ThreadPoolExecutor

ADDRESS, all_there = "postgresql://plant:secret@127.0.0.1:6432/", threading.Barrier(200, timeout=100)
connecting = threading.Semaphore(20)

def connect(name, **options):
    with connecting:
        return psycopg.connect(ADDRESS + name, autocommit=True, **options)

def ordinary(number):
    with connect("plant") as database:
        all_there.wait()
        for again in range(10):  # after five times psycopg prepares it
            assert database.execute("SELECT %s + 1", [number]).fetchone() == (number + 1,)
        assert database.execute("SELECT count(*) FROM pg_prepared_statements").fetchone() == (1,)
        return database.execute("SELECT pg_backend_pid()").fetchone()

def as_the_platform(_):
    with connect("headworks", prepare_threshold=None) as database:
        found = database.execute("SELECT pg_backend_pid()").fetchone()
        all_there.wait()
        return found

with ThreadPoolExecutor(200) as threads:
    print(json.dumps([len(set(threads.map(client, range(200)))) for client in (ordinary, as_the_platform)]))
"""
APP = f"""
version: 2
app: shop
release: "%s"
env: {{BEATS: /{HOME}/beats, VERSION: "%s"}}
services:
  web:
    command: [python3, web.py]
    node: any
    instances: 2
    listen: {{http: "tcp://127.0.0.1:8080"}}
    publish: {{port: 8080, name: {NAME}}}
    upgrade: {{healthy_for: 100ms}}
  writer:
    command: [python3, -IS, beats.py, "1e9"]
    node: any
    exclusive: true
    upgrade: {{healthy_for: 100ms}}
"""
NUMBERS = f"""
version: 2
platform: headworks
topics: {{numbers: {{}}}}
services:
  writer: {{command: [python, /srv/own/writer.py, numbers], directory: /{HOME}, ready: spawned}}
"""


@pytest.fixture(scope="module")
def kit(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_kit(tmp_path_factory)


def deploy(machine: Machine, release: str) -> None:
    folder = machine.root / "srv/shop"
    folder.mkdir(exist_ok=True)
    for name, text in {"app.yaml": APP % (release, release), "web.py": WEB, "beats.py": exclusive.PROGRAM}.items():
        (folder / name).write_text(text)
    machine.run("hw deploy /srv/shop")


def serves(machine: Machine) -> bool:
    """Return whether several consecutive requests all get a response."""
    ask = f"curl -skf -m 20 --resolve {NAME}:443:{machine.address} https://{NAME}/"
    return machine.run(f"set -e; for i in 1 2 3 4; do {ask}; done") == "shop" * 4


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_cluster_works_through_port_443_and_serves_during_a_partition(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        preinstall(kit, first, second)
        with traffic(first) as seen:
            join(first, second)
            deploy(first, "1.0")
            first.run("hw node drain node1; hw node drain node1 --end")
            deploy(second, "1.1")
            first.run("hw restart shop/web && hw logs && hw events && hw why shop/writer && hw status")
            assert all(wait_for(lambda one=one: serves(one), "answers") for one in (first, second))
            assert "writer" in programs(second) and len(programs(first)) == 1
            second.run("ip link set eth0 down")
            assert serves(first) and serves(second)
            wait_for(lambda: programs(first).keys() == {"web.1", "web.2", "writer"}, "the replacements")
            assert serves(first) and serves(second) and "writer" not in programs(second)
            second.run("ip link set eth0 up")
            wait_for(lambda: agree(first, second), "one place for each instance")
            wait_for(lambda: list(programs(second, "shop")) == ["web.2"] and agree(first, second), "its instance back")
            wait_for(lambda: serves(second), "answers of the other machine")
        assert seen == {"tcp 443"}
        beats = tmp_path / "beats"
        beats.write_text("".join(lines_of(machine) for machine in (first, second)))
    lifetimes = exclusive.lives(beats)
    assert len({one.home for one in lifetimes}) == 2 and not list(exclusive.overlaps(lifetimes, "writer"))


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_records_pass_port_443_exactly_once_across_a_partition(
    tmp_path: Path,
    kit: Path,
) -> None:
    with pair(tmp_path, kit) as (first, second):
        preinstall(kit, first, second)
        site, acknowledged = second.root / "srv/own", second.root / HOME / "acknowledged"
        with traffic(first) as seen:
            join(first, second)
            site.mkdir()
            (site / "platform.yaml").write_text(NUMBERS)
            (site / "writer.py").write_text(WRITER)
            second.run("hw up /srv/own -d")
            wait_for(lambda: len(lines(acknowledged)) > 20, "records")
            second.run("ip link set eth0 down")
            wait_for(
                lambda: "the topics on node1 are unavailable: cannot reach" in second.run("hw status || true"),
                "the reason",
            )
            before = len(lines(acknowledged))
            second.run("ip link set eth0 up")
            wait_for(lambda: len(lines(acknowledged)) > before + 20, "more records")
            (second.root / HOME / "enough").touch()
            wait_for((second.root / HOME / "done").exists, "the last record")
            for machine in (first, second):
                assert machine.run("hw topic tail numbers --from earliest --raw").split() == lines(acknowledged)
                assert listening(machine) == {"0.0.0.0:443", "[::]:443"}
        assert seen == {"tcp 443"} and not (second.root / HOME / "data").exists()


def agree(first: Machine, second: Machine) -> bool:
    """Check that both nodes are up and each instance runs once; report their state otherwise."""
    states, running = [nodes(first), nodes(second)], [sorted(programs(machine, "shop")) for machine in (first, second)]
    assert states == [{"node1": "up", "node2": "up"}] * 2, (states, running)
    assert sorted(running[0] + running[1]) == ["web.1", "web.2", "writer"], running
    return True


def lines_of(machine: Machine) -> str:
    """Return the output of `writer`. Both machines use the same home path and the host's clock."""
    text = (machine.root / HOME / "beats").read_text().rpartition("\n")[0]
    return f"{text}\n".replace(f"/{HOME}", machine.name)


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_machine_behind_a_router_can_join(tmp_path: Path, kit: Path) -> None:
    """The new node can reach the first node, but not vice versa."""
    with pair(tmp_path, kit, behind_router=True) as (first, second):
        preinstall(kit, first, second)
        join(first, second)
        for release in ("1.0", "1.1"):
            deploy(first, release)
            assert all(len(programs(one).keys() - {"writer"}) == 1 for one in (first, second))
        assert "@node1" in second.run("hw ps")
        assert "cannot reach node node2" in first.run("hw ps")
        assert all(wait_for(lambda one=one: serves(one), "answers") for one in (first, second))
        assert "node2 is empty" in first.run("hw node drain node2")
        assert not programs(second) and wait_for(lambda: serves(second), "answers of the other machine")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_servers_recover_from_a_lost_first_node_as_documented(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (first, second):
        preinstall(kit, first, second)
        roles = {"main": first, "east": second, "west": first}  # two machines play the three nodes of the manual

        def run(name: str, command: str) -> str:
            if command.startswith("hw node rm west"):  # as the stand-in for `main`, it may still list east
                first.run("hw node rm east || :")
            return roles[name].run(f"cd /opt/kit; {command.removeprefix('sudo ')}")

        def recover(procedure: str) -> None:
            follow_manual(procedure, run)
            wait_for(lambda: nodes(first) == {"east": "up", "west": "up"} == nodes(second), "both nodes")
            wait_for(lambda: serves(first) and serves(second), "the published service")
            assert not any((machine.root / "root/.headworks").exists() for machine in (first, second))

        for machine in (first, second):
            only_443(machine)
        token = first.run("/opt/kit/boot.sh --node west 2>&1").split()[-1]
        second.run(f"/opt/kit/boot.sh --join {token} --node east")
        deploy(first, "1.0")
        shutil.copytree(first.root / "srv/shop", second.root / "opt/kit/shop")
        first.run("cd /tmp && hw backup plant.tar.gz && install -m 600 plant.tar.gz /opt/kit")
        first.run(f"systemctl stop headworks nginx-headworks && rm -r /{HOME} /etc/headworks")
        recover("server-backup")
        recover("no-backup")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_restored_server_gets_its_programs_and_nginx_without_the_store(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (node, _):
        preinstall(kit, node)
        shutil.copytree(conda.channel("restic"), node.root / "opt/packages")
        shutil.copy(conda.installed("etcd") / "etcd", node.root / "opt/etcd")
        node.run("rm -f /usr/bin/restic; systemd-run --unit store /opt/etcd && /opt/kit/boot.sh")
        node.run("hw store move etcd://127.0.0.1:2379")
        offline = "HEADWORKS_PACKAGES=/opt/packages"
        node.run(f"echo 'backup: {{to: /srv/repository}}' >> {PLATFORM} && {offline} hw apply {PLATFORM}")
        node.run(f"systemctl stop headworks nginx-headworks store && rm -r /{HOME}/runtime/packages")
        assert "a join token needs the cluster store" in node.run(f"{offline} /opt/kit/boot.sh")
        node.run(f"systemctl is-active nginx-headworks && /{HOME}/runtime/packages/restic/bin/restic version")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_one_command_recovers_a_server_whose_user_has_another_id(tmp_path: Path, kit: Path) -> None:
    with pair(tmp_path, kit) as (lost, new):
        preinstall(kit, lost)
        lost.run("/opt/kit/boot.sh && install -d -o headworks -m 777 /srv/repository")
        lost.run(f"echo 'backup: {{to: /srv/repository}}' >> {PLATFORM} && hw apply {PLATFORM}")
        lost.run("hw store put /user/plan saved && hw backup")
        (keys,) = lost.root.glob("srv/repository/**/keys")
        weaken_key(keys.parent, password_of(lost.root / HOME))
        lost.run("hw backup --kit > /srv/kit && systemctl stop headworks")
        shutil.copytree(lost.root / "srv", new.root / "srv", dirs_exist_ok=True)
        new.run(f"useradd --uid 4321 --user-group --home-dir /{HOME} headworks && chown -R headworks /srv/repository")
        for options in ("", "--replace"):
            new.run(f"/opt/kit/boot.sh --restore /srv/kit {options}")
            assert new.run("hw store get /user/plan").strip() == "saved"
            new.run("systemctl is-active headworks nginx-headworks && hw store put /user/plan later")
        new.run("hw backup --force")
        assert "already been restored" in new.run("/opt/kit/boot.sh --restore /srv/kit")


def blocks(page: str, after: str = "") -> list[str]:
    """The fenced blocks of a page of the manual, as root types them."""
    text = (ROOT / "docs" / page).read_text()
    code_blocks = re.findall(r"^```\w*\n(.*?)^```", text[text.index(after) :], re.DOTALL | re.MULTILINE)
    return [re.sub(r"sudo -u (\w+)", r"runuser -u \1 --", block) for block in code_blocks]


@pytest.mark.slow
def test_git_push_and_tunnels_go_through_port_443_with_known_keys_only(tmp_path: Path, kit: Path) -> None:
    allow, settings = blocks("deployment/apps.md", "### Through port 443")[:2]
    with pair(tmp_path, kit) as (node, laptop), traffic(node) as seen:
        next((node.root / "opt/kit/wheels").glob("kazoo-*")).unlink()  # a client that is missing stops nothing
        shutil.copytree(fetched(*SSHD), node.root / "opt/kit/debs", dirs_exist_ok=True)
        node.run("rm -f /usr/sbin/policy-rc.d")  # with it, as in images for containers, packages start no services
        only_443(node)
        assert "missing clients: zookeeper\n" in node.run("/opt/kit/boot.sh --ssh")
        laptop.run("useradd -m ann; su ann -c 'cd; for k in .ssh/id_ed25519 other; do mkdir -p .ssh; "
                   "ssh-keygen -q -t ed25519 -N \"\" -f $k; done'")  # fmt: skip
        home = laptop.root / "home/ann"
        shutil.copy(home / ".ssh/id_ed25519.pub", node.root)
        host_key = node.run(f"set -e; {allow}")
        (home / ".ssh/config").write_text(
            settings.replace("plant-7.example.com", node.address).replace("plant-7", "node1")
        )

        def ann(script: str, code: int = 0) -> str:
            return laptop.run(f"su ann -c {shlex.quote(f'cd ~/shop && {script}')}", code)

        (home / "shop").mkdir()
        (home / "shop/app.yaml").write_text(SHOP.replace("platform: headworks", "app: shop"))
        (home / "shop/web.py").write_text(WEB)
        laptop.run("touch ~ann/.ssh/known_hosts; chown -R ann: ~ann")
        url = json.loads(node.run("hw git-remote shop --json"))["url"]
        ann("git init -qb main && git add . && git -c user.name=A -c user.email=a@b commit -qm a")
        ann(f"git remote add plant {url}")
        for known in ("", f"node1 {(home / 'other.pub').read_text()}"):
            (home / ".ssh/known_hosts").write_text(known)
            assert "Host key verification failed" in ann("git push plant main", 128)
        (home / ".ssh/known_hosts").write_text(f"node1 {host_key}")
        stranger = "GIT_SSH_COMMAND='ssh -oBatchMode=yes -oIdentitiesOnly=yes -i ~/other' git push plant main"
        assert "Permission denied" in ann(stranger, 128) and not programs(node)
        assert "remote: deployed shop" in ann("git push plant main")
        ann("ssh headworks@node1 hw upgrade shop --wait")
        assert ann("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | ssh -W 127.0.0.1:8080 headworks@node1").endswith("shop")
    assert seen == {"tcp 443"}


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_postgresql_coordinates_through_pgbouncer_and_port_443(tmp_path: Path, kit: Path) -> None:
    """Follows docs/clusters/pgbouncer.md, with a standby. The second machine joins after the store has moved."""
    with pair(tmp_path, kit) as (first, second), traffic(first) as seen:
        preinstall(kit, first, second)
        for machine in (first, second):
            only_443(machine)
        line = first.run("/opt/kit/boot.sh 2>&1").splitlines()[-1].strip().removeprefix("sudo ")
        first.run(f"{AS_NODE} {program('initdb')} -N -U postgres --auth-host=scram-sha-256 /{HOME}/data")
        apply(first, with_pgbouncer(first, 5432, 6432))
        second.run(f"cd /opt/kit && {line}")
        wait_for(lambda: nodes(first) == {"node1": "up", "node2": "up"} == nodes(second), "both nodes")
        assert "the cluster store is at postgresql://127.0.0.1:6432/headworks" in second.run("hw node ls")
        deploy(first, "1.0")
        assert programs(second), "what was asked for at one node runs at the other"
        (second.root / "opt/clients.py").write_text(CLIENTS)
        session, transaction = json.loads(second.run("/opt/headworks/env/bin/python /opt/clients.py"))
        print(f"200 clients used {session} connections of the server with sessions, {transaction} with transactions")
        assert session <= 20 and transaction <= 5

        first.run("hw stop pgbouncer")
        second.run("systemctl restart headworks")
        wait_for(lambda: "has been unavailable" in second.run("hw node ls || :"), "the loss of the store")
        first.run("hw start pgbouncer")
        wait_for(lambda: agree(first, second), "both nodes, and one place for each instance")

        copy = f"{program('pg_basebackup')} -h 127.0.0.1 -U postgres -NR -c fast -D /{HOME}/data"
        second.run(f"PGPASSWORD=secret {AS_NODE} {copy}")
        with_pgbouncer(second, 5433, 6433)
        first.run(f"sed -i s/:6432/:6432,127.0.0.1:6433/ {PLATFORM}; hw apply /etc/headworks")
        second.run("hw store put /shared/user/before 1")
        sent = first.run(f"{PSQL} -c 'SELECT pg_current_wal_lsn()'").strip()
        wait_for(lambda: "t" in second.run(f"{PSQL} -p 5433 -c \"SELECT pg_last_wal_replay_lsn() >= '{sent}'\""), "WAL")
        first.run("hw stop database5432 pgbouncer")
        second.run(f"{PSQL} -p 5433 -c 'SELECT pg_promote()' && hw restart standby-pool")
        wait_for(lambda: first.run("hw store put /shared/user/after 2") is not None, "the promoted standby")
        assert second.run("hw store get /shared/user/before; hw store get /shared/user/after") == "12"
        wait_for(lambda: agree(first, second), "both nodes, and one place for each instance")
    assert seen == {"tcp 443"}


def apply(machine: Machine, lines: str) -> None:
    """Add them to its platform.yaml."""
    file = machine.root / PLATFORM.lstrip("/")
    file.write_text((file.read_text() if file.exists() else "version: 2\nplatform: headworks\n") + lines)
    machine.run("hw up /etc/headworks --wait")


def with_pgbouncer(machine: Machine, server: int, port: int) -> str:
    """PostgreSQL and PgBouncer run there as published services. The result: the lines that move the store."""
    _, users, settings, service, store = blocks("clusters/pgbouncer.md")
    package = unpacked("pgbouncer", "libc-ares2")
    shutil.copy(package / "usr/sbin/pgbouncer", machine.root / "usr/sbin")
    shutil.copy(next(package.glob("usr/lib/*/libcares.so.2")), machine.root / "usr/lib")
    options = f"-D, /{HOME}/data, -p, '{server}', -k, /tmp, -c, fsync=off, -c, dynamic_shared_memory_type=sysv"
    database = f"{{command: [{program('postgres')}, {options}], publish: {server}, {STOP}}}"
    apply(machine, f"services:\n  database{server}: {database}\n")
    wait_for(lambda: machine.run(f"{PSQL} -p {server} -c 'SELECT 1'"), "PostgreSQL")
    if server == 5432:
        statements = "CREATE USER plant PASSWORD 'secret'; ALTER USER postgres PASSWORD 'secret'"
        machine.run(f'{PSQL} -c "{statements}" -c "CREATE DATABASE plant OWNER plant ENCODING UTF8 TEMPLATE template0"')
        machine.run("echo secret | " + blocks("clusters/external-store.md", "On a server set up by")[0])
    else:
        service = service.replace("pgbouncer:", "standby-pool:")
    machine.run(f"export PGHOST=/tmp PGPORT={server}; {users}")
    settings = settings.replace("6432", str(port)).replace("host=127.0.0.1", f"host=127.0.0.1 port={server}")
    (machine.root / "etc/headworks/pgbouncer.ini").write_text(settings)
    apply(machine, service.removeprefix("services:\n").replace("6432", str(port)))
    return store
