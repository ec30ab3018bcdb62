"""Installs the nginx that serves port 443, for `hw install-nginx`.

`headworks/nodes/nginx.py` defines the configuration and routing. This nginx is a system service that runs as its own
user, independently of the platform. The service from Debian's package is not modified.
"""

import re
import time
from contextlib import suppress
from pathlib import Path
lazy import pwd  # the help of the command loads this module on every system

from headworks.client import Client
from headworks.errors import Conflict, Denied, Error, Refused
from headworks.exit_codes import Exit
from headworks.foundation import files
from headworks.foundation.addresses import join_host_port
from headworks.host import needrestart, sshd
from headworks.host.port_owners import holder_of
from headworks.host.systemd import SYSTEM_UNITS, set_enabled, systemctl
from headworks.native.accounts import effective_uid
from headworks.nodes import nginx as front
from headworks.nodes.calls import call
from headworks.nodes.identity import PORT as API_PORT
from headworks.nodes.identity import Identity, Peer, host_and_port, load
from headworks.operations.listener import Reporter
from headworks.operations.machine.systemd_service import FRONT_NGINX

SERVICE = FRONT_NGINX
CONFIGURATION = Path("/etc/headworks/nginx.conf")
ACCOUNTS = ("www-data", "nginx", "nobody")  # the first that exists is used
OPEN_FILES = 2 * front.CONNECTIONS_MAX + 100
PROBE_TIMEOUT_S = 10.0
NO_SSH = "--no-ssh"  # recorded in the configuration file


def install(report: Reporter, client: Client, *, ssh: bool | None) -> None:
    """Install or update the service, and verify that it reaches this node. `ssh=None` keeps the previous choice."""
    home = client.home.absolute()
    identity = load(home)
    if identity is None:
        hint = "create a cluster with `hw node invite`, or join one with `hw node join`"
        raise Refused("cannot set up nginx: this node is not part of a cluster", hint=hint, code="one_node")
    if effective_uid():
        raise Denied("cannot use port 443: root privileges are required", hint="sudo hw install-nginx")
    if identity.edge:
        needrestart.write_exceptions()
        report(f"{identity.name} is an edge node, which accepts no connections; port {front.PORT} was not opened")
        return
    if not _is_active():
        if _reaches_node(identity):
            _use_port(client, home)
            report(f"port {front.PORT} is already forwarded to node {identity.name}")
            return
        if holder := holder_of(front.PORT):
            text = f"cannot use port {front.PORT} for node {identity.name}: it is in use by {holder}"
            raise Conflict(text, hint=front.instructions(identity), code="port_taken", exit_code=Exit.UNMET)
    program, module = front.program()
    ssh_disabled = _ssh_was_disabled() if ssh is None else not ssh
    addresses = [] if ssh_disabled else sshd.addresses()
    responding = next(filter(sshd.is_responding, addresses), None)
    settings = front.MachineSettings(
        _listen(), join_host_port(*(responding or addresses[0])) if addresses else "", module=module
    )
    if ssh_disabled:
        settings = settings._replace(command=f"{settings.command} {NO_SSH}")
    _serve(identity, program, settings)
    identity = _use_port(client, home)
    _serve(identity, program, settings)
    needrestart.write_exceptions()
    if not _reaches_node(identity, PROBE_TIMEOUT_S):
        raise Refused(f"cannot reach this node on port {front.PORT}", hint=f"journalctl -u {SERVICE}; hw node ls")
    has_ssh = responding is not None and _reaches_sshd()
    report(f"nginx forwards port {front.PORT} to node {identity.name}{' and sshd' if has_ssh else ''}")
    if not has_ssh and (addresses or ssh):
        report(_ssh_warning(addresses, responding), "yellow")
    _check_penalties(report, may_configure=bool(ssh))


def ssh_upstream() -> str:
    """The host that the installed nginx forwards ssh to; empty if it does not."""
    match = re.search(r"/ssh proxy_protocol;\s+proxy_pass (\S+);", "\n".join(files.lines_of(CONFIGURATION)))
    return host_and_port(match[1])[0] if match else ""


def _check_penalties(report: Reporter, *, may_configure: bool) -> None:
    """Warn if one client could get all others blocked, or prevent that if the user has asked for ssh."""
    host = ssh_upstream()
    if not host or not (source := sshd.penalized_source(host)):
        return
    if may_configure:
        with suppress(OSError, Error):  # the warning below has the manual fix
            sshd.exempt(source)
    if sshd.penalized_source(host):
        report("\n".join(sshd.penalty_warning(source)), "yellow")
    else:
        report(f"wrote {sshd.DROP_IN}, which exempts {source} from sshd's penalties for failed logins")


def _is_active() -> bool:
    """Whether our nginx service is running."""
    with suppress(Error):
        systemctl("is-active", "--quiet", SERVICE)
        return True
    return False


def _reaches_node(identity: Identity, within_s: float = 0.0) -> bool:
    """Whether this node is reachable through port 443, using the same request path as other nodes."""
    deadline = time.monotonic() + within_s
    while True:
        with suppress(Error):
            return call(identity, Peer(identity.name, f"127.0.0.1:{front.PORT}"), "GET", "/v1/nodes")[0] == 200
        if time.monotonic() >= deadline:
            return False
        time.sleep(0.1)


def _listen() -> list[str]:
    """The wildcard listen addresses. nginx fails to start if it is given an IPv6 address on a host without IPv6."""
    return [str(front.PORT), *([f"[::]:{front.PORT}"] if Path("/proc/net/if_inet6").exists() else [])]


def _ssh_was_disabled() -> bool:
    """Whether the existing configuration was written with --no-ssh."""
    with suppress(OSError):
        return NO_SSH in CONFIGURATION.read_text().partition("\n")[0]
    return False


def _reaches_sshd() -> bool:
    """Whether sshd responds through port 443. Retries, because nginx takes a moment to reload."""
    deadline = time.monotonic() + PROBE_TIMEOUT_S
    while not sshd.is_responding(("127.0.0.1", front.PORT)):
        if time.monotonic() >= deadline:
            return False
        time.sleep(0.1)
    return True


def _ssh_warning(addresses: list[sshd.Address], responding: sshd.Address | None) -> str:
    """The warning for a user who may be about to close the SSH port."""
    if responding is not None:
        reason, remedy = f"nginx cannot reach sshd at {join_host_port(*responding)}", f"see `journalctl -u {SERVICE}`"
    elif addresses:
        reason = f"sshd is not responding at {', '.join(join_host_port(*address) for address in addresses)}"
        remedy = "start or restart sshd (`sshd -t` checks its configuration)"
    else:
        reason, remedy = "sshd is not installed", "run `apt-get install openssh-server`"
    return (
        f"ssh does not work through port {front.PORT}: {reason}\nkeep the SSH port open; {remedy}, then rerun `sudo hw "
        "install-nginx`"
    )


def _serve(identity: Identity, program: str, settings: front.MachineSettings) -> None:
    """Write the configuration and unit file, and start or reload nginx. Open connections survive."""
    changed = _write(CONFIGURATION, front.configuration(identity, settings))
    if _write(SYSTEM_UNITS / f"{SERVICE}.service", unit_file(program)):
        systemctl("daemon-reload")
    set_enabled(SERVICE, enabled=True)
    systemctl("reload-or-restart" if changed else "start", SERVICE)


def _write(file: Path, text: str) -> bool:
    """Write the file, and return whether its content changed."""
    if file.exists() and file.read_text() == text:
        return False
    try:
        file.parent.mkdir(mode=0o755, exist_ok=True)
        files.replace(file, text.encode(), durable=True, mode=0o644)
    except OSError as error:
        raise Refused(f"cannot write {file}: {(error.strerror or 'it failed').lower()}") from error
    return True


def unit_file(program: str) -> str:
    """The systemd unit file for nginx."""
    names = {entry.pw_name for entry in pwd.getpwall()}
    return f"""\
# Written by `hw install-nginx`; calling it again writes it again.
[Unit]
Description=Port {front.PORT} of Headworks
After=network.target
StartLimitIntervalSec=0

[Service]
Type=forking
PIDFile=/run/{SERVICE}/pid
ExecStart={program} -e stderr -c {CONFIGURATION}
ExecReload=/bin/kill -HUP $MAINPID
Restart=always
RestartSec=1s
User={next(name for name in ACCOUNTS if name in names)}
AmbientCapabilities=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
NoNewPrivileges=yes
RuntimeDirectory={SERVICE}
LimitNOFILE={OPEN_FILES}

[Install]
WantedBy=multi-user.target
"""


def _use_port(client: Client, home: Path) -> Identity:
    """Advertise port 443 to other nodes, and bind the platform to loopback."""
    identity = load(home)
    assert identity is not None
    body = {}
    if host_and_port(identity.address)[1] != front.PORT:
        body = {"address": str(front.PORT), "listen": identity.listen}  # or it would bind to port 443
    host, port = host_and_port(identity.listen)
    if host not in ("127.0.0.1", "::1", "localhost"):
        body["listen"] = join_host_port(
            "127.0.0.1", port + 1 if port == API_PORT else API_PORT
        )  # the old port is still bound
    if body:
        client.call("PUT", "/v1/nodes/address", body)
    return load(home) or identity
