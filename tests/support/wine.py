"""Windows CPython under Wine, with this checkout installed as a wheel in a virtual environment.

conda-forge has no Python 3.15 for Windows, so the installed modules are converted for 3.14 (`lazy_conversion.py`).
The installation takes about 2 GB, and is reused. Wine enforces no ACLs, delivers no Ctrl-Break and proves nothing about
durability. Read next: `windows_site.py`.
"""

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path, PureWindowsPath
from tempfile import TemporaryDirectory
from zipfile import ZipFile

import pytest

from headworks.operations.services import conda
from support.lazy_conversion import RUNTIME, without_lazy_imports
from support.time_limits import Deadline

ROOT = Path(__file__).resolve().parents[2]
PYTHON_VERSION = "3.14"
EXTRAS = "avro", "kafka", "modbus", "mqtt", "opcua", "parquet", "postgresql", "query", "serial"
TOOLS = "pip", "pytest", "pytest-timeout"
SEARCH_PATH = f"/usr/lib/wine:{os.environ['PATH']}"  # Debian's location of wine64
ENVIRONMENT = r"C:\Program Files\Headworks"
PYTHON, HW = rf"{ENVIRONMENT}\Scripts\python.exe", rf"{ENVIRONMENT}\Scripts\hw.exe"
COMMAND_S = 600
DISABLED_MODULES = (
    *("mscoree", "mshtml"),  # they start downloads
    *("winemenubuilder.exe", "winedbg.exe"),  # they open dialogs
    "mountmgr.sys",  # every `stat` would ask its process for the volume's serial number, which is several times slower
)
REGISTER_DRIVE = r"import ctypes; assert ctypes.windll.kernel32.DefineDosDeviceW(1, 'C:', r'\Device\HarddiskVolume1')"


class Wine:
    """A Wine prefix. Its drive C: is `drive`, and Z: is the root directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.drive = directory / "prefix/drive_c"
        self._packages = self.drive.joinpath(*PureWindowsPath(ENVIRONMENT).parts[1:], "Lib/site-packages")
        self.variables = {
            "PATH": SEARCH_PATH,
            "HOME": str(directory),
            "LC_ALL": "C.UTF-8",
            "PYTHONUTF8": "1",  # the default of Python 3.15
            "WINEARCH": "win64",
            "WINEDEBUG": "-all",
            "WINEDLLOVERRIDES": ";".join(f"{module}=" for module in DISABLED_MODULES),
            "WINEPATH": rf"{ENVIRONMENT}\Scripts",
            "WINEPREFIX": str(self.drive.parent),
        }

    def windows_path(self, path: Path) -> str:
        """The name of a file for Windows programs."""
        if path.is_relative_to(self.drive):
            return str(PureWindowsPath("C:/", path.relative_to(self.drive)))
        return str(PureWindowsPath("Z:/", path))

    def run(
        self,
        *command: str | Path,
        cwd: Path | None = None,
        env: Mapping[str, str] | None = None,
        stdin: str = "",
        check: bool = True,
    ) -> subprocess.CompletedProcess[str]:
        """Run a Windows program. Arguments of type Path are translated."""
        arguments = [self.windows_path(part) if isinstance(part, Path) else part for part in command]
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        variables = {**self.variables, **(env or {})}
        with subprocess.Popen(["wine64", *arguments], cwd=cwd or self.drive, env=variables, **streams) as process:
            try:
                outputs = _communicate(process, stdin.encode())
            finally:
                process.kill()
        texts = (output.decode(errors="replace").replace("\r\n", "\n") for output in outputs)
        result = subprocess.CompletedProcess(arguments, process.returncode, *texts)
        if check and result.returncode:
            raise AssertionError(f"{arguments} exited with status {result.returncode}\n{result.stdout}{result.stderr}")
        return result

    def start(self) -> None:
        """Start Wine's services, which would otherwise inherit the output of a command, and update the installation."""
        _install_wine()
        self.drive.parent.mkdir(parents=True, exist_ok=True)
        self.stop()
        self._control("wineserver", "--persistent")
        self._control("wine64", "wineboot")
        requirements = (ROOT / "constraints.txt").read_text() + " ".join((*EXTRAS, *TOOLS))
        with TemporaryDirectory() as scratch:
            _run(sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", scratch)
            (wheel,) = Path(scratch).glob("*.whl")
            self._update("python", PYTHON_VERSION.encode(), lambda: self._install_python(Path(scratch)))
            self._update("dependencies", requirements.encode(), lambda: self._install_dependencies(Path(scratch)))
            self._update("headworks", (ROOT / "pyproject.toml").read_bytes(), lambda: self._install_wheel(wheel))
            self._copy_changes(wheel)
        shutil.copy(RUNTIME, self.drive / "python/Lib")
        (self.drive / "python/python.exe").chmod(0o755)  # conda's mode admits everyone, which the service refuses
        self.run(PYTHON, "-c", REGISTER_DRIVE)  # the mount manager's job

    def stop(self) -> None:
        """End all processes of this prefix."""
        self._control("wineserver", "--kill", check=False)
        self._control("wineserver", "--wait")

    def _control(self, *command: str, check: bool = True) -> None:
        null = subprocess.DEVNULL
        subprocess.run(command, env=self.variables, stdin=null, stdout=null, stderr=null, check=check)

    def _update(self, name: str, inputs: bytes, install: Callable[[], None]) -> None:
        """Run a step of the installation, unless it has completed with the same inputs."""
        stamp = self._directory / f"{name}.stamp"
        digest = hashlib.sha256(PYTHON_VERSION.encode() + inputs).hexdigest()
        if not stamp.exists() or stamp.read_text() != digest:
            stamp.unlink(missing_ok=True)
            install()
            stamp.write_text(digest)

    def _install_python(self, scratch: Path) -> None:
        python = self.drive / "python"
        shutil.rmtree(python, ignore_errors=True)
        channel = conda.CondaChannel(conda.DEFAULT_CHANNEL, scratch, print)
        options = ["--quiet", "--platform", "win-64", "--channel", conda.DEFAULT_CHANNEL]
        channel._create(python, [*options, f"python={PYTHON_VERSION}"], {"CONDA_OVERRIDE_WIN": "10"})
        for name in ("lib", "bin"):  # laid out for Linux; `lib` would hide `Lib`
            shutil.rmtree(python / name, ignore_errors=True)
        for library in python.glob("Library/bin/*.dll"):  # as in python.org's layout, which needs no PATH
            if not (python / library.name).exists():
                shutil.copy(library, python / "DLLs")
        (python / "DLLs/_wmi.pyd").unlink()  # it crashes Wine 8, and `platform` works without it
        (python / "Lib/sitecustomize.py").write_text("import _winapi\ndel _winapi.CopyFile2  # Wine 8 lacks it\n")
        self._add_random_generator(scratch)
        self.run("winecfg", "-v", "win10")
        self.run(python / "python.exe", "-m", "venv", "--clear", "--without-pip", ENVIRONMENT)

    def _add_random_generator(self, scratch: Path) -> None:
        """Rust extensions need ProcessPrng, which Wine 8 lacks."""
        library = self.drive / "windows/system32/bcryptprimitives.dll"
        if not library.exists():
            exports = scratch / "random.def"
            exports.write_text(f"LIBRARY {library.name}\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n")
            _run("ld", "-m", "i386pep", "--shared", "-e", "0", "-o", library, exports)

    def _install_dependencies(self, scratch: Path) -> None:
        """Unlike pip, uv can evaluate dependency markers for another system."""
        locked = "--quiet", "--constraint", "constraints.txt", "--only-binary", ":all:"
        _run(sys.executable, "-m", "pip", "install", *locked, "--target", scratch / "uv", "uv")
        _run(
            *(scratch / "uv/bin/uv", "pip", "install", *locked, "--no-cache", "--python", sys.executable),
            *("--python-platform", "x86_64-pc-windows-msvc", "--python-version", PYTHON_VERSION),
            *("--target", self._packages),
            *("--requirements", "pyproject.toml", *(f"--extra={extra}" for extra in EXTRAS), *TOOLS),
        )

    def _install_wheel(self, wheel: Path) -> None:
        options = "--no-index", "--no-deps", "--force-reinstall", "--disable-pip-version-check"
        self.run(PYTHON, "-m", "pip", "install", *options, "--ignore-requires-python", "--no-compile", wheel)

    def _copy_changes(self, wheel: Path) -> None:
        """Replace the installed files with the wheel's converted ones. Unchanged files keep their bytecode."""
        with ZipFile(wheel) as archive:
            names = {self._packages / name: name for name in archive.namelist() if ".dist-info/" not in name}
            for path, name in names.items():
                content = without_lazy_imports(archive.read(name)) if path.suffix == ".py" else archive.read(name)
                if not path.exists() or path.read_bytes() != content:
                    path.parent.mkdir(parents=True, exist_ok=True)
                    path.write_bytes(content)
        for package in {name.partition("/")[0] for name in names.values()}:
            for path in (self._packages / package).rglob("*"):
                if path.is_file() and path.suffix != ".pyc" and path not in names:
                    path.unlink()


def _communicate(process: subprocess.Popen[bytes], stdin: bytes | None) -> tuple[bytes, bytes]:
    """The output until the process exits. Under Wine, even a detached process keeps the Linux stderr open."""
    deadline = Deadline(COMMAND_S)
    while True:
        has_exited = process.poll() is not None
        try:
            return process.communicate(stdin, timeout=1)
        except subprocess.TimeoutExpired as partial:
            if has_exited:
                return partial.stdout or b"", partial.stderr or b""
            if deadline.has_passed():
                raise AssertionError(f"{process.args} hangs\n{partial.stdout!r}\n{partial.stderr!r}") from None
        stdin = None


def _run(*command: str | Path) -> None:
    subprocess.run(command, cwd=ROOT, stdin=subprocess.DEVNULL, check=True)


def _install_wine() -> None:
    if shutil.which("wine64", path=SEARCH_PATH) and shutil.which("ld"):
        return
    packages = "wine", "wine64", "binutils"
    if os.geteuid() or not shutil.which("apt-get"):
        pytest.fail(f"cannot run Windows programs: install the packages {', '.join(packages)}", pytrace=False)
    _run("apt-get", "update")
    _run("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "-y", "--no-install-recommends", *packages)
