"""Makes `headworks` importable in a Python that does not have it installed. `unit_python.py` copies this file to
`headworks/__init__.py` on the PYTHONPATH of units, next to `place.json`.

An installed `headworks` takes precedence. Otherwise the platform's package is imported, and its environment is searched
last for dependencies. That requires the same Python version. After an update to another Python, programs on the former
one import the Headworks that was retained for it. The basic unit API has no dependencies and runs on
Python 3.9. For anything else, another version re-executes as the unit's `python`, with a message. This happens only
during top-level imports, because a program that has started its work must not run twice. Old Python versions run this
file too, so it avoids new syntax.
"""

import json
import os
import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec
from typing import Any, NoReturn

_DIRECTORY = os.path.dirname(os.path.abspath(__file__))
REMEDY = "create the program's virtual environment with `python -m venv` in the app's build, or install Headworks in it"
BASIC_OLDEST = [3, 9]
BASIC_MODULES = (
    "errors", "foundation", "foundation.durations", "foundation.http_client", "foundation.latest_by_name",
    "model", "model.report_limits", "unit", "unit.aio", "unit.calls", "unit.channel",
    "unit.outbox", "unit.shared", "unit.websocket",
)  # fmt: skip


def _reexec(python: str, module: str) -> NoReturn:
    """Exec the platform's Python with the same arguments, keeping the PID."""
    on_stdin = sys.argv[:1] in ([], [""], ["-"])  # the script has already been consumed
    can_restart = not on_stdin and os.path.exists("/proc/self/cmdline")
    if not can_restart or python == sys.executable or any(frame.f_code.co_name != "<module>" for frame in _importers()):
        raise ImportError(
            f"cannot import the full headworks package with {sys.executable}; start the program with `python`, {REMEDY}"
        )
    with open("/proc/self/cmdline", "rb") as file:
        argv = [os.fsdecode(argument) for argument in file.read().split(b"\0")[:-1]]
    version = ".".join(map(str, sys.version_info[:2]))
    print(
        f"headworks: Python {version} ({sys.executable}) cannot import {module}; restarting the program with {python}, "
        f"which lacks the packages of that Python. To keep them, {REMEDY}.",
        file=sys.stderr,
        flush=True,
    )
    os.execv(python, [python, *argv[1:]])  # noqa: TID251


def _importers() -> Any:
    """The frames that led to this import, innermost first."""
    frame: Any = sys._getframe(1)
    while frame is not None:
        if "importlib" not in frame.f_code.co_filename and frame.f_code.co_filename != __file__:
            yield frame
        frame = frame.f_back


class _Needs:
    """A last-resort finder, consulted when no other finder has the module."""

    def __init__(self, python: str) -> None:
        self._python = python

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> None:
        """Switch to the other Python if Headworks needs the module; other importers may have a fallback."""
        importer = next(_importers()).f_globals.get("__name__", "")
        if path is None and importer.startswith("headworks."):
            _reexec(self._python, importer)


class _NeedsNewer(_Needs):
    """The first finder of a Python that can run only the basic unit API."""

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> None:
        """Switch to the other Python before any other module of Headworks is compiled."""
        package, _, module = name.partition(".")
        is_basic = module in BASIC_MODULES or module.partition(".")[0] == "native"
        if package == "headworks" and module and not is_basic and PathFinder.find_spec(name, path):
            _reexec(self._python, name)


def _switch_for_packages(python: str, packages: Any) -> None:
    """Switch to the other Python if the program's imports fail for lack of a package that Headworks has."""
    report = sys.excepthook

    def handle(kind: Any, error: BaseException, trace: Any) -> None:
        from traceback import extract_tb

        module = error.name if isinstance(error, ModuleNotFoundError) else None
        is_loading = all(frame.name == "<module>" for frame in extract_tb(trace))
        if module and is_loading and PathFinder.find_spec(module, packages):
            _reexec(python, module)
        report(kind, error, trace)

    sys.excepthook = handle


def _find() -> Any:
    """The module spec of the real package."""
    others = [entry for entry in sys.path if os.path.abspath(entry) != os.path.dirname(_DIRECTORY)]
    spec = PathFinder.find_spec("headworks", others)
    if spec is not None and spec.origin is not None:  # otherwise it is just a directory of that name
        return spec
    with open(os.path.join(_DIRECTORY, "place.json"), encoding="utf-8") as file:
        settings = json.load(file)
    version = list(sys.version_info[:2])
    candidates = settings.get("retained", {}).get(f"python{version[0]}.{version[1]}", [])
    retained = [path for path in candidates if os.access(path, os.R_OK)][:1]
    sources = [settings["source"]]
    if version < BASIC_OLDEST:
        _reexec(settings["python"], "headworks")
    if version < settings["oldest"] and not PathFinder.find_spec("headworks", retained):
        sys.meta_path.insert(0, _NeedsNewer(settings["python"]))
        _switch_for_packages(settings["python"], settings["packages"])
    elif version == settings["version"]:
        sys.path.extend(settings["packages"])
    elif retained:
        sys.path.extend(retained)
        sources = retained + sources
    else:
        sys.meta_path.append(_Needs(settings["python"]))
    spec = PathFinder.find_spec("headworks", sources)
    if spec is None:
        raise ModuleNotFoundError(f"No module named 'headworks' is readable in {settings['source']}", name="headworks")
    return spec


_spec = _find()
sys.modules["headworks"] = _module = module_from_spec(_spec)
_spec.loader.exec_module(_module)
