"""Finds a socket's process in the TCP table, and compares its access token with ours."""

import ctypes
import os
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import suppress
from ctypes.wintypes import DWORD
from typing import Any

assert sys.platform == "win32"

import win32api
import win32security

from headworks.native.windows.accounts import USER_ID
from headworks.native.windows.kernel32 import IS_WINE

PROCESS_QUERY_LIMITED_INFORMATION = 0x1000
ROOT = 0
TCP_TABLE_OWNER_PID_CONNECTIONS, ESTABLISHED, ERROR_INSUFFICIENT_BUFFER = 4, 5, 122
TABLE_BYTES = 1 << 17
MAPPED = bytes(10) + b"\xff\xff"  # Java connects to IPv4 addresses from IPv6 sockets

_tcp_table = ctypes.WinDLL("iphlpapi").GetExtendedTcpTable


def owner_of(family: int, peer: tuple[str, int], local: tuple[str, int]) -> int | None:
    """Our own ID for our own account, and root's for an elevated administrator. Other accounts have none."""
    if IS_WINE:
        with suppress(OSError):  # a read can miss a row while the table changes
            return _owner_on_host(family, peer, local) or _owner_on_host(family, peer, local)
    return owner_by_token(family, peer, local)


def _owner_on_host(family: int, peer: tuple[str, int], local: tuple[str, int]) -> int | None:
    """Wine needs seconds to emulate the table, so compare the Linux owners of the connection's two sockets."""
    with open(r"\\?\unix\proc\net\tcp" + "6" * (family == socket.AF_INET6), encoding="ascii") as table:
        uids = {(row[1], row[2]): row[7] for row in map(str.split, table) if row[9] != "0"}  # a closed one has inode 0
    ends = _host_notation(family, peer), _host_notation(family, local)
    return USER_ID if ends in uids and uids[ends] == uids.get((ends[1], ends[0])) else None


def _host_notation(family: int, endpoint: tuple[str, int]) -> str:
    words = struct.iter_unpack("I", socket.inet_pton(family, endpoint[0]))
    return "".join(f"{word:08X}" for (word,) in words) + f":{endpoint[1]:04X}"


def owner_by_token(family: int, peer: tuple[str, int], local: tuple[str, int]) -> int | None:
    """The lookup on Windows itself."""
    wanted = _packed(family, peer), _packed(family, local)
    pid = next((pid for state, ends, pid in _connections() if state == ESTABLISHED and ends == wanted), None)
    if not pid:
        return None
    with suppress(win32api.error):
        token = _token_of(pid)
        if _user_of(token) == _user_of(_token_of(os.getpid())):
            return USER_ID
        if _is_administrator(token):
            return ROOT
    return None


def _packed(family: int, endpoint: tuple[str, int]) -> bytes:
    return socket.inet_pton(family, endpoint[0]).removeprefix(MAPPED) + endpoint[1].to_bytes(2, "big")


def _connections() -> Iterator[tuple[int, tuple[bytes, bytes], int]]:
    """The state, endpoints and PID of each connection. psutil reads the complete tables twice, which is far slower."""
    for state, source, destination, pid in _rows(socket.AF_INET, "<I6s2x6s2xI"):
        yield state, (source, destination), pid
    for host, port, peer_host, peer_port, state, pid in _rows(socket.AF_INET6, "<16s4x2s2x16s4x2s2xII"):
        yield state, (host.removeprefix(MAPPED) + port, peer_host.removeprefix(MAPPED) + peer_port), pid


def _rows(family: int, layout: str) -> Iterator[tuple[Any, ...]]:
    size = DWORD(TABLE_BYTES)
    status = ERROR_INSUFFICIENT_BUFFER
    while status == ERROR_INSUFFICIENT_BUFFER:
        table = ctypes.create_string_buffer(size.value)
        status = _tcp_table(table, ctypes.byref(size), False, family, TCP_TABLE_OWNER_PID_CONNECTIONS, 0)
    count = 0 if status else DWORD.from_buffer(table).value
    return struct.iter_unpack(layout, table.raw[4 : 4 + count * struct.calcsize(layout)])


def _token_of(pid: int) -> int:
    process = win32api.OpenProcess(PROCESS_QUERY_LIMITED_INFORMATION, False, pid)
    token: int = win32security.OpenProcessToken(process, win32security.TOKEN_QUERY)
    return token


def _user_of(token: int) -> object:
    return win32security.GetTokenInformation(token, win32security.TokenUser)[0]


def _is_administrator(token: int) -> bool:
    """Without elevation, an administrator's token has the group, but not enabled."""
    administrators = win32security.CreateWellKnownSid(win32security.WinBuiltinAdministratorsSid)
    groups = win32security.GetTokenInformation(token, win32security.TokenGroups)
    return any(sid == administrators and flags & win32security.SE_GROUP_ENABLED for sid, flags in groups)
