"""The private network of a container with `port:`.

slirp4netns connects the container's namespace to the host. Bindings and Kafka metadata refer to 127.0.0.1, so an OCI
hook adds routing rules that send those ports to slirp4netns, which connects to them on the host's loopback interface.
All other loopback ports stay private to the container.
"""

import json
import re
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from headworks.foundation import files
from headworks.foundation.procfs import tcp_sockets
from headworks.host.containers.podman import TOOL_PATH, require_tools

TOOLS = ("slirp4netns", "ip", "nsenter")
_ANNOTATION = "headworks.host-ports"
_SYSCTLS = (
    "ip_unprivileged_port_start=0", "conf.all.route_localnet=1", "conf.all.accept_local=1", "conf.all.rp_filter=0",
    "conf.default.rp_filter=0",
)  # fmt: skip
# stdin has the container's state. The rule for local addresses must yield its priority to the new ones.
_HOOK = rf"""
state=$(tr -d ' \n')
pid=${{state#*\"pid\":}} ports=${{state#*\"{_ANNOTATION}\":\"}}
{{
  for port in $(echo "${{ports%%\"*}}" | tr + ' '); do
    echo "rule add priority 1 to 127.0.0.1 ipproto tcp dport $port lookup main"
  done
  echo 'rule add priority 2 lookup local'
  echo 'rule delete priority 0'
}} | nsenter --target "${{pid%%[!0-9]*}}" --net ip -batch -
"""


def loopback_ports(texts: Iterable[str]) -> set[int]:
    """The ports of the loopback addresses in these strings."""
    matches = (re.findall(r"\b(?:127\.0\.0\.1|localhost):([0-9]{1,5})\b", text) for text in texts)
    return {port for match in matches for port in map(int, match) if 0 < port < 65536}


def install_hook(runtime: Path) -> Path:
    """Write the hook and return its directory. It applies only to containers with `network_options`."""
    directory = runtime / "hooks"
    directory.mkdir(exist_ok=True)
    hook = {
        "version": "1.0.0",
        "hook": {"path": "/bin/sh", "args": ["sh", "-ec", _HOOK], "env": [f"PATH={TOOL_PATH}"]},
        "when": {"annotations": {f"^{_ANNOTATION}$": "."}},
        "stages": ["createRuntime"],
    }
    if files.lines_of(path := directory / "host-ports.json") != [json.dumps(hook)]:
        files.replace(path, json.dumps(hook).encode(), durable=False, shared=True)
    return directory


def network_options(port: int, host_port: int, forwarded: Collection[int]) -> Iterator[str]:
    """The options of `podman run`. `forwarded` are the host's loopback ports that the container reaches."""
    require_tools(*TOOLS)
    yield "--network=slirp4netns:allow_host_loopback=true"
    yield "--add-host=host.containers.internal:10.0.2.2"
    yield from (f"--sysctl=net.ipv4.{setting}" for setting in _SYSCTLS)
    if host_port:
        yield f"--publish=127.0.0.1:{host_port}:{port}"
    if forwarded:
        yield f"--annotation={_ANNOTATION}={'+'.join(map(str, sorted(forwarded)))}"


def listener_problem(pid: int, port: int, *, is_published: bool) -> str:
    """Why a container does not accept connections. Connecting proves nothing, since podman's forwarder accepts all."""
    hosts = [item.host for item in tcp_sockets(pid) if item.state == "0A" and item.port == port] if pid else []
    if not hosts:
        return f"nothing listens on port {port} in the container"
    if is_published and all(host.endswith(("0100007F", "01000000")) for host in hosts):
        return f"the container listens on port {port} only on its loopback interface; it must listen on 0.0.0.0"
    return ""
