"""The front nginx, which exposes all of a node's services on one port, 443.

It routes on the first bytes of a connection and passes TLS through to the process that has the certificate:

    without TLS                               sshd of this machine
    with TLS for api.NODE.PLATFORM.internal   the platform, which requires a node certificate
    … for another name in NODE.PLATFORM.internal   the published ports of this node, for other nodes (`published.py`)
    … for any other name                      the published services that have a name, for browsers (`published.py`)

It runs as a separate service with a static configuration, so restarting or updating the platform interrupts no other
connections, and SSH works while the platform is down.

Used by `operations/machine/nginx_service.py`, which also installs the service.
"""

import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from headworks.errors import NotFound
from headworks.foundation.addresses import join_host_port
from headworks.home import Layout
from headworks.nodes.identity import Identity, host_and_port, server_name

PORT = 443
PREREAD_S = 2  # silent clients are disconnected after this; TLS and SSH clients send at once
WORKERS = 2
CONNECTIONS_MAX = 16384  # per worker; a client takes two per hop
BROWSERS_MAX = 12_000  # browser connections; the rest is reserved for nodes and SSH
CLIENT_CONNECTIONS_MAX = 1000  # per address, which a whole site may share
MODULE = "ngx_stream_module.so"
MODULE_DIRECTORIES = ("/usr/lib/nginx/modules", "/usr/lib64/nginx/modules", "/etc/nginx/modules")
VERSION_MIN = 1, 20  # for `-e` and `ssl_reject_handshake`; Ubuntu 22.04 has 1.18
HTTP2_DIRECTIVE_SINCE = 1, 26  # the first stable release that deprecates `listen … http2`
PACKAGES = "apt-get install nginx libnginx-mod-stream"


class MachineSettings(NamedTuple):
    """The machine-specific settings of the front nginx."""

    listen: Sequence[str] = (str(PORT), f"[::]:{PORT}")
    ssh: str = ""  # the address of sshd; empty: connections without TLS are closed
    folder: str = "/run/nginx-headworks"  # for its sockets and its pid
    module: str = ""  # the file of the stream module, unless nginx has it built in
    command: str = "hw install-nginx"  # the command that wrote the configuration


def configuration(identity: Identity, front: MachineSettings) -> str:
    """Render nginx.conf. Pure.

    Connections are forwarded with the PROXY protocol, because published services need the client's address. nginx
    strips the header again for the platform and sshd, which do not support it.
    """
    listen = "\n        ".join(f"listen {address} so_keepalive=15s:5s:3;" for address in front.listen)
    own_name, sockets = server_name(identity.name, identity.platform), f"unix:{front.folder}"
    internal = re.escape(own_name.partition(".")[2])
    return f"""\
# Written by `{front.command}`; calling it again writes it again.
{f"load_module {front.module};{chr(10)}" if front.module else ""}\
pid {front.folder}/pid;
error_log stderr;
worker_processes {WORKERS};
events {{ worker_connections {CONNECTIONS_MAX}; }}

stream {{
    map_hash_bucket_size 256;  # for long names
    map $ssl_preread_server_name $named {{
        {own_name} {sockets}/api;
        ~\\.{internal}$ {internal_address(identity, NODES)};
        "" {sockets}/closed;
        default browsers;
    }}
    map $ssl_preread_protocol $service {{
        "" {sockets}/{"ssh" if front.ssh else "closed"};  # without TLS
        default $named;
    }}
    upstream browsers {{
        zone browsers 512k;
        server {internal_address(identity, BROWSERS)} max_conns={BROWSERS_MAX};
    }}
    limit_conn_zone $binary_remote_addr zone=clients:4m;
    limit_conn_log_level info;  # else each refused client writes a line
    proxy_connect_timeout 5s;
    proxy_timeout 1h;
    proxy_socket_keepalive on;
    server {{
        {listen}
        ssl_preread on;
        preread_timeout {PREREAD_S}s;
        limit_conn clients {CLIENT_CONNECTIONS_MAX};
        proxy_protocol on;
        proxy_pass $service;
    }}
    server {{
        listen {sockets}/api proxy_protocol;
        proxy_pass {listener_address(identity)};
    }}
    server {{
        listen {sockets}/ssh proxy_protocol;
        {f"proxy_pass {front.ssh}" if front.ssh else 'return ""'};
    }}
    server {{
        listen {sockets}/closed;
        return "";
    }}
}}
"""


def listener_address(identity: Identity) -> str:
    """The local address of the node's listener."""
    host, port = host_and_port(identity.listen)
    return join_host_port("127.0.0.1" if host in ("", "0.0.0.0", "::") else host, port)


NODES, BROWSERS = -1, -2  # the listeners of published ports, as offsets from the node's listen port
DETOUR = -3  # where another web server on port 443 adds the PROXY header


def internal_address(identity: Identity, whom: int) -> str:
    """The local address of one of the platform nginx's listeners. `whom` is its port offset."""
    host, port = host_and_port(listener_address(identity))
    return join_host_port(host, port + whom)


def program() -> tuple[str, str]:
    """The paths of nginx and its stream module, which is empty if built in. Raises NotFound."""
    executable = _find_executable()
    if executable is None:
        raise NotFound("cannot find nginx", hint=PACKAGES)
    module = next((file for directory in MODULE_DIRECTORIES if (file := Path(directory, MODULE)).exists()), "")
    build_info = _build_info(executable)
    if (installed := _version_in(build_info)) < VERSION_MIN:
        hint = "install nginx 1.20 or newer, available in Debian 12, Ubuntu 24.04 and from nginx.org"
        raise NotFound(f"cannot use nginx {installed[0]}.{installed[1]}: it is too old", hint=hint)
    if not module and not re.search(r"--with-stream(?!\S)", build_info):
        raise NotFound("cannot use nginx: the `stream` module is missing", hint=PACKAGES)
    return executable, str(module)


class NginxBinary(NamedTuple):
    """An nginx executable."""

    path: str
    version: tuple[int, int]


def http_binary(home: Path) -> NginxBinary:
    """An nginx for `proxy:`, which needs no stream module. Raises NotFound."""
    for path in (_find_executable(), *map(str, sorted((home / Layout.PACKAGES).glob("*/sbin/nginx")))):
        if path and (installed := version(path)) >= VERSION_MIN:
            return NginxBinary(path, installed)
    raise NotFound("cannot find nginx 1.20 or newer, which `proxy:` requires", hint="install it: apt install nginx")


def _find_executable() -> str | None:
    return shutil.which("nginx", path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/usr/local/sbin")


def version(executable: str) -> tuple[int, int]:
    """The major and minor version of an nginx executable."""
    return _version_in(_build_info(executable))


def _build_info(executable: str) -> str:
    return subprocess.run([executable, "-V"], capture_output=True, text=True, check=False).stderr


def _version_in(build_info: str) -> tuple[int, int]:
    match = re.search(r"nginx/(\d+)\.(\d+)", build_info)
    return (int(match[1]), int(match[2])) if match else VERSION_MIN


def instructions(identity: Identity) -> str:
    """Instructions for sharing port 443 with an existing web server. Pure."""
    name = server_name(identity.name, identity.platform)
    return f"""\
Its configuration was not changed. Configure it to pass TLS connections for {name}
through to {listener_address(identity)}, and to forward published ports with the PROXY protocol.
For nginx, add this outside the `http` block:

    stream {{
        map_hash_bucket_size 256;
        map $ssl_preread_server_name $web_or_node {{
            {name} {listener_address(identity)};
            ~\\.{re.escape(name.partition(".")[2])}$ {internal_address(identity, DETOUR)};
            default 127.0.0.1:8443;
        }}
        server {{
            listen {PORT};
            ssl_preread on;
            proxy_pass $web_or_node;
            proxy_timeout 1h;
        }}
        server {{
            listen {internal_address(identity, DETOUR)};
            proxy_protocol on;
            proxy_pass {internal_address(identity, NODES)};
            proxy_timeout 1h;
        }}
    }}

In your sites, replace `listen {PORT} ssl;` with `listen 127.0.0.1:8443 ssl;`. Then run this command again to test the
connection. Alternatively, open another port in your firewall and use it: `hw node address --listen 7443 7443`"""
