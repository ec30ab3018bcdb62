"""Opens listening sockets, and tests whether an address is free for one."""

import socket

from headworks.errors import Refused, Unavailable
from headworks.native import tcp

BACKLOG = 128


def listen_on(host: str, port: int, section: str) -> socket.socket:
    """`section` is the key of platform.yaml that sets the address."""
    try:
        family, kind, _, _, sockaddr = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
    except OSError as error:
        raise Refused(f"cannot listen on {host}:{port}: unknown address") from error
    listener = socket.socket(family, kind)
    try:
        tcp.reuse_address(listener)
        listener.bind(sockaddr)
        listener.listen(BACKLOG)
    except OSError as error:
        listener.close()
        is_taken = tcp.is_port_taken(error)
        hint = f"the port is in use; choose another with `{section}: {{listen: HOST:PORT}}`" if is_taken else ""
        reason = (error.strerror or str(error)).lower()
        code = "port_taken" if is_taken else "unavailable"
        raise Unavailable(f"cannot listen on {host}:{port}: {reason}", hint=hint, code=code) from error
    return listener


def bind_error(host: str, port: int) -> OSError | None:
    """The error that a server would get on this address."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            tcp.reuse_address(probe)
            probe.bind((host, port))
    except OSError as error:
        return error
    return None
