"""The commands of the zookeeper recipe."""

import json
import os
import socket
import subprocess
import sys
from pathlib import Path

TIMEOUT_S = 10.0
SETTINGS = """
dataDir=./zookeeper
clientPort={port}
clientPortAddress=127.0.0.1
tickTime=500
# Behind a proxy, a follower that connects before the new leader listens does not retry until this limit has expired.
initLimit=12
syncLimit=6
maxSessionTimeout=60000
maxClientCnxns=0
preAllocSize=8192
autopurge.purgeInterval=1
admin.enableServer=false
4lw.commands.whitelist=srvr
authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
sessionRequireClientSASLAuth=true
quorum.auth.enableSasl=true
quorum.auth.learnerRequireSasl=true
quorum.auth.serverRequireSasl=true
"""
LOGINS = """
Server {{ {module} required user_root={password}; }};
QuorumServer {{ {module} required user_root={password}; }};
QuorumLearner {{ {module} required username="root" password={password}; }};
"""
JAVA_OPTIONS = (
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:+ExitOnOutOfMemoryError",
    "-Xms32m",
    "-Djava.net.preferIPv4Stack=true",
    "-Djava.security.auth.login.config=jaas.conf",
    "-Dzookeeper.fips-mode=false",  # FIPS mode disables DIGEST-MD5
    "-Dzookeeper.fastleader.maxNotificationInterval=2000",  # by default, a cold start can take a minute longer
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
)


def _exec_server(port: str, *settings: str) -> None:
    module, password = "org.apache.zookeeper.server.auth.DigestLoginModule", json.dumps(os.environ.pop("PASSWORD"))
    Path("jaas.conf").write_text(LOGINS.format(module=module, password=password))
    Path("zoo.cfg").write_text(SETTINGS.format(port=port) + "\n".join(settings))
    os.environ["CLASSPATH"] = subprocess.check_output(["classpath"], text=True).strip()
    main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
    os.execvp("java", ("java", f"-Xmx{os.environ['HEAP']}", *JAVA_OPTIONS, main, "./zoo.cfg"))


def run() -> None:
    """Start this member."""
    if os.environ.get("HEADWORKS_DUMP"):
        sys.exit("a restored member cannot vote; run `hw store host`, or `hw store recover` if the majority is lost")
    founders = [line.split() for line in os.environ["FOUNDERS"].splitlines()]
    if os.environ["MEMBER_ID"] not in (founder[0] for founder in founders):
        sys.exit("cannot add a member to a ZooKeeper ensemble; declare a new service")
    Path("zookeeper").mkdir(exist_ok=True)
    Path("zookeeper/myid").write_text(os.environ["MEMBER_ID"])
    servers = [f"server.{number}=127.0.0.1:{peer}:{election}" for number, _, _, peer, election in founders]
    _exec_server(os.environ["PORT"], *servers if len(servers) > 1 else ())


def standalone(port: str) -> None:
    """Serve a copy of a member's data without its peers."""
    _exec_server(port)


def _server_status() -> bytes:
    with socket.create_connection(("127.0.0.1", int(os.environ["PORT"])), TIMEOUT_S) as connection:
        connection.sendall(b"srvr")
        return connection.makefile("rb").read()


def alive() -> None:
    """A member responds even without a quorum."""
    _server_status()


def synced() -> None:
    """A member reports its mode only after it has caught up with the leader."""
    if b"Mode: " not in _server_status():
        sys.exit("this member is not part of a quorum")


if __name__ == "__main__":
    os.umask(0o077)
    os.chdir(os.environ["DATA_DIR"])
    try:
        globals()[sys.argv[1]](*sys.argv[2:])
    except OSError as failure:
        sys.exit(str(failure))
