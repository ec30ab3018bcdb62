"""Finding and starting programs on Windows, where a process group is a Job Object."""

import ctypes
import errno
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPVOID
from typing import Any, NoReturn

assert sys.platform == "win32"

import win32api
import win32job
import win32process

from headworks.native.windows.command_lines import BATCH_SUFFIXES, command_line
from headworks.native.windows.files import open_descriptor
from headworks.native.windows.kernel32 import function, last_error
from headworks.native.windows.signals import NUMBERS, SIGNAL_EXIT_BASE, send

_ROOT = os.environ.get("SYSTEMROOT", r"C:\Windows")
SYSTEM_PATH = rf"{_ROOT}\System32;{_ROOT};{_ROOT}\System32\Wbem;{_ROOT}\System32\WindowsPowerShell\v1.0"
SUFFIXES = (".com", ".exe", *BATCH_SUFFIXES)  # the entries of PATHEXT that need no file association
INHERITED = (
    "SYSTEMROOT", "SYSTEMDRIVE", "WINDIR", "COMSPEC", "PATHEXT", "OS", "TEMP", "TMP", "COMPUTERNAME", "USERNAME",
    "USERDOMAIN", "USERPROFILE", "HOMEDRIVE", "HOMEPATH", "APPDATA", "LOCALAPPDATA", "PROGRAMDATA", "ALLUSERSPROFILE",
    "PUBLIC", "PROGRAMFILES", "PROGRAMFILES(X86)", "PROGRAMW6432", "COMMONPROGRAMFILES", "COMMONPROGRAMFILES(X86)",
    "COMMONPROGRAMW6432", "NUMBER_OF_PROCESSORS", "PROCESSOR_ARCHITECTURE",
)  # fmt: skip
PROCESS_SET_QUOTA_AND_TERMINATE = 0x101
ERROR_MORE_DATA = 234
LISTED_PIDS_MAX = 4096

_query_job = function("QueryInformationJobObject", BOOL, HANDLE, DWORD, LPVOID, DWORD, LPVOID)


class _ProcessIdList(ctypes.Structure):
    _fields_ = (("assigned", DWORD), ("count", DWORD), ("pids", ctypes.c_size_t * LISTED_PIDS_MAX))


def inherited_environment() -> dict[str, str]:
    """The standard variables. Without SystemRoot, even sockets fail. PYTHONUTF8 takes the place of LANG."""
    return {name: os.environ[name] for name in INHERITED if name in os.environ} | {"PYTHONUTF8": "1"}


def has_directory(name: str) -> bool:
    """Whether a program is given by its path."""
    return bool(os.path.dirname(name))


def find_program(name: str, directory: str, path: str) -> str:
    """Resolve a program, whose suffix is optional. Unlike cmd.exe, this does not search the working directory."""
    directories = [directory] if has_directory(name) else [entry.strip('"') for entry in path.split(";") if entry]
    suffixes = ("",) if name.lower().endswith(SUFFIXES) else SUFFIXES
    candidates = (os.path.abspath(os.path.join(entry, name + suffix)) for entry in directories for suffix in suffixes)
    return next(filter(os.path.isfile, candidates), "")


def popen(argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
    """`subprocess.Popen`, which by itself would search this process's PATH and working directory."""
    given = options.pop("env", None)
    env = {name.upper(): value for name, value in (os.environ if given is None else given).items()}
    program = find_program(argv[0], os.fspath(options.get("cwd") or "."), env.get("PATH", SYSTEM_PATH))
    if not program:
        raise FileNotFoundError(errno.ENOENT, "program not found", argv[0])
    if sys.prefix != sys.base_prefix and os.path.normcase(program) == os.path.normcase(sys.executable):
        # Bypass the virtual environment's launcher, as `multiprocessing` does, so that the PID is the interpreter's.
        env["__PYVENV_LAUNCHER__"] = program
        program = getattr(sys, "_base_executable", program)
    return subprocess.Popen(command_line([program, *argv[1:]], rf"{_ROOT}\System32\cmd.exe"), env=env, **options)


class JobObject:
    """A set of processes that their descendants cannot leave. Unless it `survives`, it is killed once it is closed."""

    def __init__(self, *, survives: bool = False) -> None:
        self._handle = win32job.CreateJobObject(None, "")
        limits = win32job.QueryInformationJobObject(self._handle, win32job.JobObjectExtendedLimitInformation)
        flags = win32job.JOB_OBJECT_LIMIT_DIE_ON_UNHANDLED_EXCEPTION  # a crash must not wait for a dialog
        if not survives:
            flags |= win32job.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
        limits["BasicLimitInformation"]["LimitFlags"] = flags
        win32job.SetInformationJobObject(self._handle, win32job.JobObjectExtendedLimitInformation, limits)

    def start(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
        """Start a program in a new console process group. It is suspended until it is in the job."""
        flags = win32process.CREATE_SUSPENDED | subprocess.CREATE_NEW_PROCESS_GROUP
        process = popen(argv, creationflags=flags, **options)
        try:
            handle = win32api.OpenProcess(PROCESS_SET_QUOTA_AND_TERMINATE, False, process.pid)
            win32job.AssignProcessToJobObject(self._handle, handle)
        except win32job.error as error:
            process.kill()
            raise OSError(0, error.strerror, argv[0], error.winerror) from None
        send(process.pid, NUMBERS["CONT"])
        return process

    def pids(self) -> set[int]:
        """The processes in the job. pywin32's result is corrupt if Windows lists fewer than it counts."""
        listed = _ProcessIdList()
        is_read = _query_job(
            int(self._handle), win32job.JobObjectBasicProcessIdList, ctypes.byref(listed), ctypes.sizeof(listed), None
        )
        if not is_read and ctypes.get_last_error() != ERROR_MORE_DATA:
            raise last_error()
        return set(listed.pids[: listed.count])

    def kill(self) -> None:
        """Terminate all processes, unless the job is closed."""
        if self._handle:
            win32job.TerminateJobObject(self._handle, SIGNAL_EXIT_BASE + NUMBERS["KILL"])

    def close(self) -> None:
        """Release the job."""
        self._handle.Close()


class ProcessGroup(JobObject):
    """A program in a job of its own."""

    def __init__(self, argv: Sequence[str], **options: Any) -> None:
        super().__init__()
        self.process = self.start(argv, **options)


def start_detached(argv: Sequence[str], env: Mapping[str, str], log: str) -> int:
    """Start a daemon with a hidden console, which its children share. Without one, each would open a window."""
    with open(log, "ab", opener=open_descriptor) as output:
        options = {"env": env, "cwd": _ROOT, "stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        try:  # the job of an SSH session or a terminal would kill it on closing
            flags = subprocess.CREATE_NO_WINDOW | subprocess.CREATE_BREAKAWAY_FROM_JOB
            process = popen(argv, creationflags=flags, **options)
        except PermissionError:  # that job forbids it
            process = popen(argv, creationflags=subprocess.CREATE_NO_WINDOW, **options)
    process.returncode = 0  # it needs no reaping, so Popen must not warn
    return process.pid


def replace_process(argv: Sequence[str], env: Mapping[str, str]) -> NoReturn:
    """Run a program and exit with its status. `os.exec*` would return control to the shell at once."""
    for number in (signal.SIGINT, signal.SIGBREAK):  # the console sends these to the program too
        signal.signal(number, lambda *_: None)
    os._exit(ctypes.c_int32(popen(argv, env=env, close_fds=False).wait()).value)


def lower_priority() -> None:
    """Let this process yield the CPU to others."""
    win32process.SetPriorityClass(win32api.GetCurrentProcess(), subprocess.BELOW_NORMAL_PRIORITY_CLASS)
