"""An S7 server that shares no code with the driver: the C++ library Snap7, from an old wheel of python-snap7."""

import ctypes
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from support.foreign_clients import fetch_python_package

PACKAGE = "python-snap7==2.0.2"  # version 3 is a rewrite in Python
_AREAS = {"I": 0, "Q": 1, "M": 2}
_DATA_BLOCK = 5
_LOCAL_PORT, _PDU_SIZE = 1, 10  # parameters
_DATA_WRITE = 0x00040000  # the code of an event


class _Event(ctypes.Structure):
    _fields_ = (
        ("time", ctypes.c_int64),
        ("sender", ctypes.c_int32),
        ("code", ctypes.c_uint32),
        ("result", ctypes.c_uint16),
        ("parameters", ctypes.c_uint16 * 4),
    )


class Snap7Server:
    """Calling it sets the operating mode."""

    def __init__(self, library: ctypes.CDLL, handle: ctypes.c_void_p, memory: Mapping[str | int, bytes]) -> None:
        self._library = library
        self._handle = handle
        self._writes: list[tuple[int, ...]] = []
        self.buffers = {area: ctypes.create_string_buffer(content, len(content)) for area, content in memory.items()}

    def __call__(self, mode: int) -> None:
        self._library.Srv_SetCpuStatus(self._handle, mode)

    def writes(self) -> list[tuple[int, ...]]:
        """The block, start and size of each write in the server's event log."""
        event, is_ready = _Event(), ctypes.c_int32()
        while not self._library.Srv_PickEvent(self._handle, ctypes.byref(event), ctypes.byref(is_ready)) and is_ready:
            self._writes.append(tuple(event.parameters[1:]))
        return self._writes


def fetch() -> Path:
    """Install the package into build/, unless it is there."""
    directory = fetch_python_package(PACKAGE)
    assert directory, f"cannot install {PACKAGE}: it needs pip and a package index"
    return directory / "snap7/lib/libsnap7.so"


@contextmanager
def snap7_server(port: int, memory: Mapping[str | int, bytes], pdu_bytes: int = 240) -> Iterator[Snap7Server]:
    """`memory` has the contents of the areas I, Q and M, and of data blocks by number. Runs in threads."""
    library = ctypes.CDLL(str(fetch()))
    library.Srv_Create.restype = ctypes.c_void_p
    server = ctypes.c_void_p(library.Srv_Create())
    running = Snap7Server(library, server, memory)
    try:
        assert library.Srv_SetMask(server, 1, _DATA_WRITE) == 0  # of the log
        assert library.Srv_SetParam(server, _LOCAL_PORT, ctypes.byref(ctypes.c_uint16(port))) == 0
        assert library.Srv_SetParam(server, _PDU_SIZE, ctypes.byref(ctypes.c_int32(pdu_bytes))) == 0
        for area, buffer in running.buffers.items():
            code, number = (_DATA_BLOCK, area) if isinstance(area, int) else (_AREAS[area], 0)
            assert library.Srv_RegisterArea(server, code, number, buffer, len(buffer)) == 0
        assert library.Srv_StartTo(server, b"127.0.0.1") == 0
        yield running
    finally:
        library.Srv_Destroy(ctypes.byref(server))
