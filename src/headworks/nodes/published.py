"""Renders the configuration of the nginx that makes published services reachable from every node.

    127.0.0.1:PORT on each node         for local programs, as if the service ran there
    https://NAME, port 443 of any node  for browsers; TLS terminates here

A connection to a service on another node goes through that node's port 443 (`nginx.py`), over mutual TLS:

    program ─ nginx ══ TLS ══ nginx ─ service

The connecting nginx uses two hops. A *balancer* picks a node and performs the TLS handshake, so it notices an
unreachable node and tries the next one. A *tunnel* forwards the encrypted bytes and limits the connections per node.

A connection ends when one side stops sending. `proxy_half_close` would carry that state, but nginx would then keep
the connections of clients that are gone for as long as a service hangs, up to an hour, and they would fill the limits.

A leader port forwards to a symbolic link, which `system/cluster/ports/leader_routes.py` points at the socket of one
member. That socket forwards to the member's own port.

A service with `proxy:` is announced as `UNIT:proxy`. Its port is only a label for the socket of its router.

The platform runs this nginx and reloads it when services move between nodes, not when they restart. Used by
`system/cluster/ports/published_ports.py`.
"""

import hashlib
import os
from base64 import urlsafe_b64encode
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from headworks.home import Layout
from headworks.model.recipes.provisions import LeaderRoute
from headworks.model.specs import Publish
from headworks.model.supervision.proxy import ServiceProxy
from headworks.model.supervision.routes import Route, proxy_routes
from headworks.nodes.identity import Identity, host_and_port, server_name
from headworks.nodes.nginx import (
    BROWSERS,
    BROWSERS_MAX,
    CLIENT_CONNECTIONS_MAX,
    CONNECTIONS_MAX,
    NODES,
    VERSION_MIN,
    WORKERS,
    internal_address,
    listener_address,
)
from headworks.nodes.virtual_hosts import BEGIN_S, http_settings, quote, render, short_name

Served = Mapping[str, Publish]  # by service name
FAIL_TIMEOUT_S = 10
FAILOVER_CONNECT_S = 2  # connect timeout when another instance can take over
FALLBACKS_MAX = 2  # other nodes to try for a browser request that has not been sent yet
DIGEST_SOCKET = "digest"  # returns the digest of the active configuration
NODE_CONNECTIONS_MAX = CLIENT_CONNECTIONS_MAX - 100  # to one node's ports; the rest is reserved for the platform
EDGE_SOCKET = "_"  # the prefix of the sockets through which edge nodes reach ports
INCOMING_SOCKET = "+"  # the same for servers that reach the ports of quorum members
PROXY_ENTRY = ":proxy"
NODE_PORT = "p{}"  # the first part of the server name


class Neighbour(NamedTuple):
    """Another node. `address` is numeric, because nginx does not start if it cannot resolve a name."""

    address: str
    serial: str  # of its certificate; empty if unknown
    served: Served  # while it is down, only the ports of quorum members


class Ports(NamedTuple):
    """The input of the configuration. `here` are this node's services, and `ready` those that are ready."""

    identity: Identity
    here: Served
    ready: frozenset[str]
    others: Mapping[str, Neighbour]
    certificates: Mapping[str, str]  # certificate files, by host name
    module: str = ""  # as in `nginx.MachineSettings`
    taken: frozenset[int] = frozenset()  # ports that other programs hold, which would keep nginx from starting
    version: tuple[int, int] = VERSION_MIN  # of nginx
    # The local ports that each edge node may use, by serial number. None: unknown; only open connections continue.
    edges: Mapping[str, frozenset[int]] | None = None
    routes: tuple[LeaderRoute, ...] = ()
    is_fronted: bool = True  # False: all nodes share this machine's loopback, and nginx serves only `routes`


class Announcement(NamedTuple):
    """A service with `proxy:` that a node serves behind its front nginx."""

    unit: str
    proxy: ServiceProxy
    thumbprint: str
    is_local: bool


def front_port(identity: Identity | None) -> int:
    """The port of a node's front nginx; 0 if it has none."""
    if identity is None or identity.edge:
        return 0
    port = host_and_port(identity.address)[1]
    return port if port != host_and_port(identity.listen)[1] else 0


def is_fronted(proxy: ServiceProxy, port: int) -> bool:
    """Whether a service is served by the whole cluster, through the front nginx on `port`."""
    return bool(port) and proxy.tls and (proxy.default_listen or proxy.port == port)


def announcements(ports: Ports) -> list[Announcement]:
    """The ready services with `proxy:`, in the same order on every node."""
    own_name = ports.identity.name
    nodes = {name: node.served for name, node in ports.others.items()}
    nodes[own_name] = {entry: ports.here[entry] for entry in ports.ready}
    return [
        Announcement(entry.partition(":")[0], publish.proxy, publish.thumbprint or "", node == own_name)
        for node, served in sorted(nodes.items())
        for entry, publish in sorted(served.items())
        if isinstance(publish.proxy, ServiceProxy)
    ]


def acme_orderers(cluster: Sequence[Announcement]) -> dict[str, Announcement]:
    """The announcement of the node that orders each name's certificate: the first that serves it."""
    return {name: item for item in reversed(cluster) if item.proxy.acme for name in item.proxy.names}


class _Target(NamedTuple):
    """A published port on another node."""

    node: str
    port: int

    def socket(self, role: str) -> str:
        """A short file name, because a socket path is limited to 107 bytes."""
        return hashlib.blake2b(f"{role}:{self.node}:{self.port}".encode(), digest_size=4).hexdigest()


def configuration(ports: Ports, digest: str = "") -> str:
    """Render nginx.conf. Once nginx has loaded it, `DIGEST_SOCKET` returns `digest`."""
    return f"""\
# Written by the platform, which writes it again.
{f"load_module {quote(ports.module)};{chr(10)}" if ports.module else ""}\
daemon off;
pid {_path(ports, Layout.NGINX_FOLDER, "pid")};
error_log stderr;
worker_processes {WORKERS};
worker_shutdown_timeout 1h;
events {{ worker_connections {CONNECTIONS_MAX}; }}

stream {{
    map_hash_bucket_size 512;
    map_hash_max_size 16384;
    proxy_connect_timeout {FAILOVER_CONNECT_S}s;
    proxy_timeout 1h;
    proxy_socket_keepalive on;
    limit_conn_zone $node zone=nodes:1m;
    server {{ listen {_unix(ports, DIGEST_SOCKET)}; return "{digest}"; }}
{"".join(_node_listener(ports)) if ports.is_fronted else ""}\
{"".join(_node_tunnels(ports))}\
{"".join(_loopback_listeners(ports))}\
{"".join(_leader_listeners(ports))}\
{"".join(_request_upstreams(ports))}\
}}

http {{
{http_settings(_path(ports, Layout.NGINX_FOLDER, "temporary"))}\
    limit_conn_zone $binary_remote_addr zone=clients:4m;
    limit_conn_zone $server_port zone=all:64k;
    limit_conn clients {CLIENT_CONNECTIONS_MAX};  # requests: with HTTP/2 a connection has many
    limit_conn all {BROWSERS_MAX};
    limit_conn_status 429;
    limit_conn_log_level info;  # else each refused request writes a line
    proxy_next_upstream error timeout http_502 http_503;  # only idempotent requests
{"".join(_virtual_hosts(ports)) if ports.is_fronted else ""}\
}}
"""


def edge_routes(ports: Ports) -> dict[str, tuple[str, int]]:
    """The serial number and the port behind each edge socket. Names are as short as those of `_Target.socket`."""
    routes = {}
    for serial, permitted in sorted((ports.edges or {}).items()):
        for port in sorted(permitted):
            routes[EDGE_SOCKET + _socket_digest(serial, port)] = _padded(serial), port
    return routes


def incoming_sockets(ports: Ports, node: Neighbour) -> dict[str, int]:
    """The sockets through which a server reaches this node's quorum members, with their ports.

    All connections arrive from the front nginx, so only these names identify those of a server that has died.
    """
    members = sorted({publish.port for publish in ports.here.values() if publish.member}) if node.serial else ()
    return {INCOMING_SOCKET + _socket_digest(node.serial, port): port for port in members}


def leader_link(port: int) -> str:
    """The name of the link behind a leader port."""
    return f"l{port}"


def member_socket(port: int) -> str:
    """The name of the socket through which a leader port reaches a member's port."""
    return f"m{port}"


def _socket_digest(serial: str, port: int) -> str:
    return urlsafe_b64encode(hashlib.sha256(f"{serial}:{port}".encode()).digest()).decode()[:7]


def _padded(serial: str) -> str:
    """A serial number as nginx prints it."""
    return serial.zfill(len(serial) + len(serial) % 2)


def _node_listener(ports: Ports) -> Iterator[str]:
    """The listener through which members reach this node's ports, authenticated by their certificates."""
    own_name = server_name(ports.identity.name, ports.identity.platform).partition(".")[2]
    serials = (_padded(node.serial) for node in ports.others.values())
    members = "".join(f"        {serial} member;\n" for serial in serials if serial)
    served = sorted({publish.port: _local_address(entry, publish) for entry, publish in ports.here.items()}.items())
    names = "".join(f"        member:{NODE_PORT.format(port)}.{own_name} {address};\n" for port, address in served)
    for name, (serial, port) in edge_routes(ports).items():
        names += f"        {serial}:{NODE_PORT.format(port)}.{own_name} {_unix(ports, name)};\n"
        yield f"    server {{ listen {_unix(ports, name)}; proxy_pass 127.0.0.1:{port}; }}\n"
    incoming = ""
    for node in ports.others.values():
        for name, port in incoming_sockets(ports, node).items():
            incoming += f"        {_padded(node.serial)}:{NODE_PORT.format(port)}.{own_name} {_unix(ports, name)};\n"
            yield f"    server {{ listen {_unix(ports, name)}; proxy_pass 127.0.0.1:{port}; }}\n"
    yield f"""\
    map $ssl_client_serial $who {{
{members}\
        default $ssl_client_serial;
    }}
    map $who:$ssl_server_name $port {{
{names}\
        default {_unix(ports, "closed")};
    }}
    map $ssl_client_serial:$ssl_server_name $incoming {{
{incoming}\
        default $port;
    }}
    server {{
        listen {internal_address(ports.identity, NODES)} ssl proxy_protocol;
        ssl_protocols TLSv1.2 TLSv1.3;
        ssl_certificate {_path(ports, Layout.NODE_CERTIFICATE)};
        ssl_certificate_key {_path(ports, Layout.NODE_KEY)};
        ssl_client_certificate {_path(ports, Layout.NODE_AUTHORITY)};
        ssl_verify_client on;
        ssl_handshake_timeout {BEGIN_S}s;
        proxy_pass $incoming;
    }}
    server {{
        listen {_unix(ports, "closed")};
        return "";
    }}
"""


def _node_tunnels(ports: Ports) -> Iterator[str]:
    """A tunnel to each remote port. Its socket name determines the TLS server name that balancers request."""
    timeouts_s: dict[_Target, int] = {}
    for unit in _remote_units(ports):
        targets = _targets(ports, unit)
        for target in targets:
            publish = ports.others[target.node].served[unit]
            is_urgent = not ports.identity.edge and (len(targets) > 1 or publish.name or publish.proxy)
            timeouts_s[target] = FAILOVER_CONNECT_S if is_urgent else timeouts_s.get(target, BEGIN_S)
    nodes, names = "", ""
    for target in timeouts_s:
        domain = server_name(target.node, ports.identity.platform).partition(".")[2]
        nodes += f"        ~/{target.socket('tunnel')}$ node-{target.node};\n"
        names += f"        ~/{target.socket('tunnel')}$ {NODE_PORT.format(target.port)}.{domain};\n"
    yield f"    map $server_addr $node {{\n{nodes}    }}\n"
    # $upstream_addr lists all attempts so far, the current one last; `volatile` evaluates the map for each attempt.
    yield f"    map $upstream_addr $tls_name {{\n        volatile;\n{names}    }}\n"
    for target, timeout_s in timeouts_s.items():
        yield f"""\
    upstream tunnel.{target.node}.{target.port} {{ server {ports.others[target.node].address}; }}
    server {{
        listen {_unix(ports, target.socket("tunnel"))};
        limit_conn nodes {NODE_CONNECTIONS_MAX};
        proxy_pass tunnel.{target.node}.{target.port};
        proxy_connect_timeout {timeout_s}s;
    }}
"""


def _balancer(
    ports: Ports, listen: str, targets: Sequence[_Target], fallbacks: Sequence[_Target], handshake_s: int
) -> str:
    """Distribute connections over `targets`, skipping those that failed recently. `fallbacks` are never skipped."""
    upstream = f"balancer.{hashlib.blake2b(os.fsencode(listen), digest_size=8).hexdigest()}"
    servers = "".join(
        f"        server {_unix(ports, target.socket('tunnel'))} {options};\n"
        for group, options in (
            (targets, f"max_fails=1 fail_timeout={FAIL_TIMEOUT_S}s"),
            (fallbacks, "backup max_fails=0"),
        )
        for target in group
    )
    return f"""\
    upstream {upstream} {{
{servers}\
    }}
    server {{
        listen {listen};
        proxy_pass {upstream};
        proxy_connect_timeout {handshake_s}s;
        proxy_ssl on;
        proxy_ssl_protocols TLSv1.2 TLSv1.3;
        proxy_ssl_server_name on;
        proxy_ssl_name $tls_name;
        proxy_ssl_verify on;
        proxy_ssl_trusted_certificate {_path(ports, Layout.NODE_AUTHORITY)};
        proxy_ssl_certificate {_path(ports, Layout.NODE_CERTIFICATE)};
        proxy_ssl_certificate_key {_path(ports, Layout.NODE_KEY)};
    }}
"""


def _loopback_listeners(ports: Ports) -> Iterator[str]:
    """A loopback port for each service that only runs on other nodes."""
    taken = {publish.port for publish in ports.here.values()} | ports.taken | leader_ports(ports.routes)
    for unit in _remote_units(ports):
        targets = _targets(ports, unit)
        port = targets[0].port
        if unit not in ports.here and port not in taken and not unit.endswith(PROXY_ENTRY):
            taken.add(port)
            # Without fallbacks, a brief failure of all nodes would close the port for FAIL_TIMEOUT_S.
            yield _balancer(ports, f"127.0.0.1:{port}", targets, targets if len(targets) > 1 else (), BEGIN_S)


def leader_ports(routes: Iterable[LeaderRoute]) -> set[int]:
    """The ports of all these routes."""
    return {port for route in routes for port in route.ports.values()}


def _leader_listeners(ports: Ports) -> Iterator[str]:
    """The leader ports, and the sockets of all members that they can lead to."""
    for route in ports.routes:
        for name, port in route.ports.items():
            hops = {
                _unix(ports, member_socket(item.ports[name])): f"127.0.0.1:{item.ports[name]}" for item in route.members
            }
            if port not in ports.taken:
                hops[f"127.0.0.1:{port}"] = _unix(ports, leader_link(port))
            for listen, target in hops.items():
                yield f"    server {{ listen {listen}; proxy_pass {target}; }}\n"


def _request_upstreams(ports: Ports) -> Iterator[str]:
    """The upstream sockets of named services. They fail over themselves, since the HTTP proxy never repeats a POST."""
    for unit in sorted({route.unit for route in browser_routes(ports)}):
        targets = _targets(ports, unit)
        for index, target in enumerate(targets):
            fallbacks = (targets[index + 1 :] + targets[:index])[:FALLBACKS_MAX]
            yield _balancer(ports, _unix(ports, target.socket(unit)), [target], fallbacks, FAILOVER_CONNECT_S)


def browser_routes(ports: Ports) -> list[Route]:
    """The routes behind the front nginx. Their `unit` is the announced entry. Of conflicting ones, the first wins."""
    host, port = host_and_port(listener_address(ports.identity))
    port += BROWSERS
    routes: dict[tuple[str, str], Route] = {}
    for served in (ports.here, *(node.served for _, node in sorted(ports.others.items()))):
        for entry, publish in sorted(served.items()):
            declared = [Route(entry, host, port, publish.name, tls=True, rate_limit=publish.rate_limit)]
            for route in proxy_routes(entry, publish.proxy) if isinstance(publish.proxy, ServiceProxy) else declared:
                if route.name:
                    placed = route._replace(host=host, port=port, upstream=short_name(entry), strict=True, ipv6=False)
                    routes.setdefault((route.name, route.path), placed)
    return list(routes.values())


def _virtual_hosts(ports: Ports) -> Iterator[str]:
    """The virtual hosts. A name without a certificate gets that of the node."""
    home, routes = ports.identity.home, []
    fallback = f"{home}/{Layout.NODE_CERTIFICATE}", f"{home}/{Layout.NODE_KEY}"
    for route in browser_routes(ports):
        certificate, key = (ports.certificates[route.name], "") if route.name in ports.certificates else fallback
        routes.append(route._replace(certificate=certificate, key=key))
    for unit in sorted({route.unit for route in routes}):
        yield f"    upstream {short_name(unit)} {{\n{_servers(ports, unit)}    }}\n"
    yield render(routes, ports.version, front=internal_address(ports.identity, BROWSERS))


def _local_address(entry: str, publish: Publish) -> str:
    """A router's socket is relative to the working directory, which keeps its path short."""
    router = f"unix:../proxy/router/{short_name(entry.partition(':')[0])}"
    return router if publish.proxy else f"127.0.0.1:{publish.port}"


def _servers(ports: Ports, unit: str) -> str:
    """The upstream servers of a service. The local one is listed twice, so that a failed attempt is retried.

    While the service is ready locally, a node that failed is skipped for a while. Otherwise, during a cluster store
    outage, nothing would mark that node as down, and its share of the requests would wait for the timeout.
    """
    fails = f"max_fails=1 fail_timeout={FAIL_TIMEOUT_S}s" if unit in ports.ready else "max_fails=0"
    servers = [f"{_unix(ports, target.socket(unit))} {fails}" for target in _targets(ports, unit)]
    if unit in ports.ready or not servers:  # if it runs nowhere, clients wait here or are refused
        servers += [f"{_local_address(unit, ports.here[unit])} max_fails=0"] * 2
    return "".join(f"        server {server};\n" for server in servers)


def _remote_units(ports: Ports) -> list[str]:
    return sorted({unit for node in ports.others.values() for unit in node.served})


def _targets(ports: Ports, unit: str) -> list[_Target]:
    return [_Target(name, node.served[unit].port) for name, node in sorted(ports.others.items()) if unit in node.served]


def _path(ports: Ports, *parts: str) -> str:
    return quote("/".join((ports.identity.home, *parts)))


def _unix(ports: Ports, name: str) -> str:
    return quote(f"unix:{ports.identity.home}/{Layout.NGINX_FOLDER}/{name}")
