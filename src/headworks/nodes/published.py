"""Published ports: other machines use services, wherever they run. Here is the configuration of the nginx that does it.

    127.0.0.1:PORT of each node      programs there reach the service as if it ran beside them
    https://NAME, port 443 of all    browsers reach it; TLS ends here

A connection to a service on another node goes through port 443 there (`nginx.py`), encrypted, with the certificates of
both nodes:

    program ─ nginx ══ TLS ══ nginx ─ service

It ends when one side stops sending. `proxy_half_close` would carry that state, but nginx would then keep the
connections of clients that are gone for as long as a service hangs, up to an hour, and they would fill the limits.

The platform runs this nginx, and has it read a new configuration when another node serves something, not when a service
restarts. Who calls this: `system/nodes/published_ports.py`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from headworks.home import Layout
from headworks.model.specs import Publish
from headworks.nodes.identity import Identity, server_name
from headworks.nodes.nginx import (
    BROWSERS,
    BROWSERS_MAX,
    CLIENT_CONNECTIONS_MAX,
    CONNECTIONS_MAX,
    NODES,
    WORKERS,
    place_of,
)

Served = Mapping[str, Publish]  # by the names of the services
LEFT_OUT_S = 10
NEXT_S = 2  # to connect with another node, when a request of a browser can go to the next instance instead
BEGIN_S = 10  # for the TLS handshake, and for the head of a request
BURST_S = 2  # a client may send the requests of so many seconds at once
NODE_CONNECTIONS_MAX = CLIENT_CONNECTIONS_MAX - 100  # to the ports of one node, which then still lets the platform in
NODE_PORT = "p{}"  # the first part of the server name


class Neighbour(NamedTuple):
    """Another node. `address`: a number, as nginx does not start when it cannot look up a name."""

    address: str
    serial: str  # of its certificate; empty while that is not known
    served: Served  # nothing while it is down


class Ports(NamedTuple):
    """All that this nginx serves. `here`: the services that belong to this node; `ready`: those of them that run."""

    identity: Identity
    here: Served
    ready: frozenset[str]
    others: Mapping[str, Neighbour]
    certificates: Mapping[str, str]  # files for names that browsers use
    module: str = ""  # as in `nginx.MachineSettings`
    taken: frozenset[int] = frozenset()  # by other programs of this machine: with one of them nginx would not start


def configuration(ports: Ports) -> str:
    """The whole configuration of nginx. Pure."""
    folder = f"{ports.identity.home}/{Layout.NGINX_FOLDER}"
    temporary = "\n    ".join(
        f"{kind}_temp_path {folder}/temporary;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    return f"""\
# Written by the platform, which writes it again.
{f"load_module {ports.module};{chr(10)}" if ports.module else ""}\
daemon off;
pid {folder}/pid;
error_log stderr;
worker_processes {WORKERS};
worker_shutdown_timeout 1h;
events {{ worker_connections {CONNECTIONS_MAX}; }}

stream {{
    map_hash_bucket_size 256;
    proxy_connect_timeout {NEXT_S}s;
    proxy_timeout 1h;
    proxy_socket_keepalive on;
    limit_conn_zone $node zone=nodes:1m;
{"".join(_for_nodes(ports, folder))}\
{"".join(_to_nodes(ports, folder))}\
{"".join(_for_programs(ports, folder))}\
}}

http {{
    {temporary}
    access_log off;
    server_tokens off;
    ssl_protocols TLSv1.2 TLSv1.3;  # here, as nginx chooses one before it looks at the name
    client_header_timeout {BEGIN_S}s;
    limit_conn_zone $binary_remote_addr zone=clients:4m;
    limit_conn_zone $server_port zone=all:64k;
    limit_conn clients {CLIENT_CONNECTIONS_MAX};  # requests: with HTTP/2 a connection has many
    limit_conn all {BROWSERS_MAX};
    limit_conn_status 429;
    limit_req_status 429;
    limit_conn_log_level info;  # else each refused request writes a line
    limit_req_log_level info;
    server_names_hash_bucket_size 256;
    map $http_upgrade $upgrade_or_close {{
        default upgrade;
        "" close;
    }}
    server {{
        listen {place_of(ports.identity, BROWSERS)} ssl http2 proxy_protocol default_server;
        ssl_reject_handshake on;
    }}
{"".join(_for_browsers(ports, folder))}\
}}
"""


def _for_nodes(ports: Ports, folder: str) -> Iterator[str]:
    """Members may use the ports of this node. nginx asks for their certificates."""
    own = server_name(ports.identity.name, ports.identity.platform).partition(".")[2]
    serials = (one.serial.zfill(len(one.serial) + len(one.serial) % 2) for one in ports.others.values())
    members = "".join(f"        {serial} member;\n" for serial in serials if serial)
    served = sorted({one.port for one in ports.here.values()})
    names = "".join(f"        member:{NODE_PORT.format(port)}.{own} 127.0.0.1:{port};\n" for port in served)
    yield f"""\
    map $ssl_client_serial $who {{
{members}\
        default stranger;
    }}
    map $who:$ssl_server_name $port {{
{names}\
        default unix:{folder}/closed;
    }}
    server {{
        listen {place_of(ports.identity, NODES)} ssl proxy_protocol;
        ssl_protocols TLSv1.2 TLSv1.3;
        ssl_certificate {ports.identity.home}/{Layout.NODE_CERTIFICATE};
        ssl_certificate_key {ports.identity.home}/{Layout.NODE_KEY};
        ssl_client_certificate {ports.identity.home}/{Layout.NODE_AUTHORITY};
        ssl_verify_client on;
        ssl_handshake_timeout {BEGIN_S}s;
        proxy_pass $port;
    }}
    server {{
        listen unix:{folder}/closed;
        return "";
    }}
"""


def _to_nodes(ports: Ports, folder: str) -> Iterator[str]:
    """A socket for each port of another node. Each has an `upstream` of its own: else nginx would continue the TLS
    session of another port, and reach that one.
    """
    sockets = "".join(
        f"        ~/{_socket(name, port)}$ node-{name};\n"
        for name, node in sorted(ports.others.items())
        for port in sorted({one.port for one in node.served.values()})
    )
    yield f"    map $server_addr $node {{\n{sockets}    }}\n"
    for name, node in sorted(ports.others.items()):
        for port in sorted({one.port for one in node.served.values()}):
            there = server_name(name, ports.identity.platform).partition(".")[2]
            has_name = any(one.name for one in node.served.values() if one.port == port)
            yield f"""\
    upstream {name}-{port} {{ server {node.address}; }}
    server {{
        listen unix:{folder}/{_socket(name, port)};
        limit_conn nodes {NODE_CONNECTIONS_MAX};
        proxy_pass {name}-{port};
        proxy_connect_timeout {NEXT_S if has_name else BEGIN_S}s;
        proxy_ssl on;
        proxy_ssl_protocols TLSv1.2 TLSv1.3;
        proxy_ssl_server_name on;
        proxy_ssl_name {NODE_PORT.format(port)}.{there};
        proxy_ssl_verify on;
        proxy_ssl_trusted_certificate {ports.identity.home}/{Layout.NODE_AUTHORITY};
        proxy_ssl_certificate {ports.identity.home}/{Layout.NODE_CERTIFICATE};
        proxy_ssl_certificate_key {ports.identity.home}/{Layout.NODE_KEY};
    }}
"""


def _for_programs(ports: Ports, folder: str) -> Iterator[str]:
    """The ports of services that only run elsewhere."""
    taken = {one.port for one in ports.here.values()} | ports.taken
    for unit in sorted({unit for node in ports.others.values() for unit in node.served} - ports.here.keys()):
        port = next(node.served[unit].port for _, node in sorted(ports.others.items()) if unit in node.served)
        if port in taken:
            continue
        taken.add(port)
        yield f"""\
    upstream port-{port} {{
{_servers(ports, unit, folder)}\
    }}
    server {{
        listen 127.0.0.1:{port};
        proxy_pass port-{port};
    }}
"""


def _for_browsers(ports: Ports, folder: str) -> Iterator[str]:
    """The services with names. A request that an instance did not answer goes to another one, if it may be repeated."""
    names: dict[str, tuple[str, int]] = {}
    for served in (ports.here, *(node.served for _, node in sorted(ports.others.items()))):
        for unit, one in sorted(served.items()):
            if one.name:
                names.setdefault(one.name, (unit, one.rate_limit))
    for name, (unit, rate) in sorted(names.items()):
        limit = f"limit_req zone={name} burst={BURST_S * rate} nodelay;" if rate else "# no rate limit"
        if rate:
            yield f"    limit_req_zone $binary_remote_addr zone={name}:1m rate={rate}r/s;\n"
        certificate = ports.certificates.get(name, f"{ports.identity.home}/{Layout.NODE_CERTIFICATE}")
        key = ports.certificates.get(name, f"{ports.identity.home}/{Layout.NODE_KEY}")
        yield f"""\
    upstream {name} {{
{_servers(ports, unit, folder)}\
    }}
    server {{
        listen {place_of(ports.identity, BROWSERS)} ssl http2 proxy_protocol;
        server_name {name};
        {limit}
        ssl_certificate {certificate};
        ssl_certificate_key {key};
        set_real_ip_from 127.0.0.1;
        real_ip_header proxy_protocol;
        client_max_body_size 0;
        location / {{
            proxy_pass http://{name};
            proxy_http_version 1.1;
            proxy_set_header Host $host;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $upgrade_or_close;
            proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header X-Forwarded-Proto https;
            proxy_connect_timeout 3s;
            proxy_read_timeout 10m;
            proxy_request_buffering off;
            proxy_max_temp_file_size 0;
            proxy_next_upstream error timeout http_502 http_503;
        }}
    }}
"""


def _servers(ports: Ports, unit: str, folder: str) -> str:
    """Where a service runs. This node stands there twice: after an instance has failed, another one is tried.

    While it is ready here, a node that has failed is left out for some time: without the shared store no leader says
    that a node is down, and its share of the requests would wait for the timeout.
    """
    fails = f"max_fails=1 fail_timeout={LEFT_OUT_S}s" if unit in ports.ready else "max_fails=0"
    places = [
        f"unix:{folder}/{_socket(name, node.served[unit].port)} {fails}"
        for name, node in sorted(ports.others.items())
        if unit in node.served
    ]
    if unit in ports.ready or not places:  # if it runs nowhere, clients wait for it here, or are refused
        places += [f"127.0.0.1:{ports.here[unit].port} max_fails=0"] * 2
    return "".join(f"        server {place};\n" for place in places)


def _socket(node: str, port: int) -> str:
    """A short name: the path of a socket has at most 107 characters."""
    return hashlib.blake2b(f"{node}:{port}".encode(), digest_size=4).hexdigest()
