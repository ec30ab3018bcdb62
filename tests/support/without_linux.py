"""Hides Linux's own facilities from Headworks. `portable_site.py` loads it into every interpreter of a platform.

Libraries such as psutil and asyncio keep them, since they have their own implementations for macOS. Each attempt is
also logged, because a suppressed error may mean that a feature silently does nothing.
"""

import errno
import os
import resource
import select
import signal
import socket
import sys
import time

HIDDEN_PREFIXES = {
    os: (
        "eventfd", "EFD_", "pidfd_", "P_PIDFD", "splice", "SPLICE_", "fdatasync", "posix_fa", "POSIX_FADV", "pipe2",
        "memfd_", "sched_getaff", "sched_setaff", "copy_file_range", "O_PATH", "O_TMPFILE", "O_NOATIME", "getxattr",
        "setxattr", "listxattr", "setres", "getres", "unshare", "setns", "getrandom", "waitid", "timerfd",
    ),
    resource: ("prlimit",),
    select: ("epoll", "EPOLL", "POLLRDHUP"),
    signal: ("pidfd_", "sigtimedwait", "sigwaitinfo", "SIGRT", "SIGPWR"),
    socket: (
        "AF_NETLINK", "SO_PEERCRED", "SO_PASSCRED", "SCM_CREDENTIALS", "SOCK_NONBLOCK", "SOCK_CLOEXEC", "TCP_KEEPIDLE",
        "TCP_QUICKACK", "TCP_USER_TIMEOUT", "TCP_CORK", "MSG_MORE", "MSG_CMSG_CLOEXEC",
    ),
    time: ("CLOCK_BOOTTIME",),
}  # fmt: skip
HIDDEN_FUNCTIONS = ("inotify_", "timerfd_", "prctl", "tee", "fallocate", "memfd_", "syncfs", "syscall", "mallopt")
# These have a branch for macOS that cannot run on Linux.
SUBSTITUTES = {
    ("headworks.native.posix.clocks", "/proc/sys/kernel/random/boot_id"),
    ("headworks.native.posix.connections", "SO_PEERCRED"),
    ("headworks.native.tcp", "TCP_KEEPIDLE"),
}
ATTEMPTS = os.path.join(os.path.dirname(__file__), "attempts")
PROCESSES = os.path.join(os.path.dirname(__file__), "processes")
_WRAPPERS = (__name__, "pathlib", "os", "glob", "genericpath", "posixpath", "ctypes")


def _is_denied(facility):
    frame = sys._getframe()
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] in _WRAPPERS:
        frame = frame.f_back
    caller = getattr(frame.f_globals.get("__spec__"), "name", "")
    if not caller.startswith(("headworks", "hwboot")) or (caller, facility) in SUBSTITUTES:
        return False
    with open(ATTEMPTS, "a") as log:
        log.write(f"{caller}:{frame.f_lineno} {facility}\n")
    return True


def _hide(module, prefixes):
    hidden = {name: vars(module).pop(name) for name in dir(module) if name.startswith(prefixes)}

    def lookup(name):
        if name not in hidden or _is_denied(name):
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return hidden[name]

    module.__getattr__ = lookup
    if module is os:
        os.process_cpu_count = os.cpu_count  # as on macOS; Linux's calls `sched_getaffinity` as a global


def _check_path(path):
    if isinstance(path, (str, bytes, os.PathLike)):
        name = os.fsdecode(path)
        if f"{name}/".startswith(("/proc/", "/sys/")) and _is_denied(name):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)


def _checked(function):
    def call(path, *arguments, **options):
        _check_path(path)
        return function(path, *arguments, **options)

    for capable in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if function in capable:
            capable.add(call)
    return call


def _audit(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        _check_path(arguments[0])
    elif event == "ctypes.dlsym" and str(arguments[1]).startswith(HIDDEN_FUNCTIONS) and _is_denied(arguments[1]):
        raise AttributeError(arguments[1])
    elif event == "socket.bind" and arguments[1][:1] in ("\0", b"\0") and _is_denied("abstract socket"):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))


def install():
    for module, prefixes in HIDDEN_PREFIXES.items():
        _hide(module, prefixes)
    os.stat, os.lstat, os.readlink = map(_checked, (os.stat, os.lstat, os.readlink))  # they have no audit events
    sys.addaudithook(_audit)
    with open(PROCESSES, "a") as log:
        log.write(f"{os.getpid()}\n")
