"""Detects the address at which other machines most likely reach this one."""

import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_address
from itertools import chain
from pathlib import Path
lazy import fcntl  # Windows lacks it

from headworks.errors import Refused
from headworks.foundation.files import lines_of
from headworks.nodes.host_addresses import choose_address
from headworks.nodes.identity import PORT, host_and_port

SIOCGIFADDR = 0x8915
SYS_CLASS_NET = "/sys/class/net"
GLOBAL = "00"  # the global IPv6 scope in /proc/net/if_inet6


def source_address_for(address: str) -> str:
    """The source address that the kernel chooses for connections to `address`. For a name with several addresses, a
    reachable one is used.
    """
    name, port = host_and_port(address)
    host, _ = choose_address(name, port or PORT)
    family, kind, protocol, _, sockaddr = socket.getaddrinfo(host, port or PORT, type=socket.SOCK_DGRAM)[0]
    with socket.socket(family, kind, protocol) as probe:
        probe.connect(sockaddr)  # on a datagram socket, this only selects the route
        return str(probe.getsockname()[0])


def usual() -> str:
    """The address of the interface with the default route, or else of any. Raises Refused if there is none."""
    interfaces = [name for _, name in socket.if_nameindex() if name != "lo"]
    if host := next(chain(_ip4_addresses(_with_default_route()), _ip4_addresses(interfaces), _global_ip6()), ""):
        return host
    raise Refused(
        "cannot determine the address of this machine: no network is available", hint="specify it with --address"
    )


def possible() -> list[str]:
    """All addresses at which other machines may reach this one, starting with `usual`."""
    interfaces = [
        name for _, name in socket.if_nameindex() if name != "lo" and not Path(SYS_CLASS_NET, name, "bridge").exists()
    ]
    return list(dict.fromkeys([usual(), *_ip4_addresses(interfaces)]))


def is_local_address(host: str) -> bool:
    """Whether this IP address belongs to this machine. False for a host name."""
    with suppress(OSError, ValueError):
        family = socket.AF_INET6 if ip_address(host).version == 6 else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
            return True
    return False


def _ip4_addresses(interfaces: Iterable[str]) -> Iterator[str]:
    for interface in interfaces:
        with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
            ifreq = fcntl.ioctl(any_socket, SIOCGIFADDR, struct.pack("256s", interface.encode()[:15]))
            yield socket.inet_ntoa(ifreq[20:24])


def _global_ip6() -> Iterator[str]:
    for line in lines_of(Path("/proc/net/if_inet6")):
        digits, _, _, scope, _, interface = line.split()
        if scope == GLOBAL and interface != "lo":
            yield socket.inet_ntop(socket.AF_INET6, bytes.fromhex(digits))


def _with_default_route() -> Iterator[str]:
    for line in lines_of(Path("/proc/net/route")):
        interface, destination = line.split()[:2]
        if destination == "00000000":
            yield interface
