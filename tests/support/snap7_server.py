"""An S7 server that shares no code with the driver: the C++ library Snap7, from an old wheel of python-snap7."""

import ctypes
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from support.foreign_clients import fetch_python_package

PACKAGE = "python-snap7==2.0.2"  # version 3 is a rewrite in Python
_AREAS = {"I": 0, "Q": 1, "M": 2}
_DATA_BLOCK = 5
_LOCAL_PORT, _PDU_SIZE = 1, 10  # parameters


def fetch() -> Path:
    """Install the package into build/, unless it is there."""
    directory = fetch_python_package(PACKAGE)
    assert directory, f"cannot install {PACKAGE}: it needs pip and a package index"
    return directory / "snap7/lib/libsnap7.so"


@contextmanager
def snap7_server(
    port: int, memory: Mapping[str | int, bytes], pdu_bytes: int = 240
) -> Iterator[Callable[[int], object]]:
    """`memory` has the contents of the areas I, Q and M, and of data blocks by number. Runs in threads.

    Yields a function that sets the operating mode.
    """
    library = ctypes.CDLL(str(fetch()))
    library.Srv_Create.restype = ctypes.c_void_p
    server = ctypes.c_void_p(library.Srv_Create())
    buffers = {area: ctypes.create_string_buffer(content, len(content)) for area, content in memory.items()}
    try:
        assert library.Srv_SetParam(server, _LOCAL_PORT, ctypes.byref(ctypes.c_uint16(port))) == 0
        assert library.Srv_SetParam(server, _PDU_SIZE, ctypes.byref(ctypes.c_int32(pdu_bytes))) == 0
        for area, buffer in buffers.items():
            code, number = (_DATA_BLOCK, area) if isinstance(area, int) else (_AREAS[area], 0)
            assert library.Srv_RegisterArea(server, code, number, buffer, len(buffer)) == 0
        assert library.Srv_StartTo(server, b"127.0.0.1") == 0
        yield lambda mode: library.Srv_SetCpuStatus(server, mode)
    finally:
        library.Srv_Destroy(ctypes.byref(server))
