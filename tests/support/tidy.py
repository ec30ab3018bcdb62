"""The repository's conventions as functions that take text and return violations.

tests/tidy/ runs each on the repository, and on a known-bad sample to prove that it can fail.
"""

import ast
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from functools import cache, lru_cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

MODULE_LINES_MAX = 800
FUNCTION_LINES_MAX = 60
PARAMETERS_MAX = 5
VAGUE = {"manager", "helper", "helpers", "util", "utils", "common", "misc", "impl"}
VAGUE_TYPES = {*VAGUE, "base", "abstract"}  # "base" is allowed in functions, where it may mean the base offset

# Each technology is accessed through a single module or package.
DRIVERS: dict[str, str | tuple[str, ...]] = {
    "sqlite3": (
        "src/headworks/store/sqlite/",
        "src/headworks/migrations/store_tables.py",
        "src/headworks/host/smoke_tests/database.py",
        "src/headworks/records/sql/record_query.py",
        "src/headworks/records/sql/coverage.py",
        "src/headworks/records/sql/joins.py",
        "src/headworks/records/sql/latest.py",
        "src/headworks/records/sql/lookups.py",
        "src/headworks/records/sql/statements.py",
        "src/headworks/records/sql/window_query.py",
        "src/headworks/records/sql/functions.py",
        "src/headworks/connectors/sqlite/runtime/",
        "src/headworks/stage/windowing/window_buffer.py",
    ),
    "asyncua": ("examples/", "src/headworks/connectors/opcua/runtime/"),
    "bacpypes3": "src/headworks/connectors/bacnet/runtime/messages.py",
    "pymodbus": (
        "examples/",
        "src/headworks/connectors/modbus/runtime/serial_link.py",
        "src/headworks/connectors/modbus/runtime/tcp_link.py",
    ),
    "snap7": "src/headworks/connectors/s7/runtime/link.py",
    "pylogix": "src/headworks/connectors/logix/runtime/link.py",
    "psycopg": (
        "src/headworks/store/postgres",
        "src/headworks/connectors/postgresql/runtime/",
        "src/headworks/host/smoke_tests/database.py",
    ),
    "asyncpg": "src/headworks/store/postgres",
    "urllib3": "src/headworks/foundation/http_session.py",
    "kazoo": "src/headworks/store/zookeeper",
    "etcd3": "src/headworks/store/etcd",
    "redis": ("src/headworks/values/redis", "src/headworks/connectors/redis/runtime/connection.py"),
    "confluent_kafka": "src/headworks/streams/kafka/",
}

# Pythons built on an old system lack these (conda's, many of uv's). The listed module has a fallback.
RARE = {"os.pidfd_open", "os.memfd_create", "os.posix_spawn", "signal.pidfd_send_signal"}
DO_WITHOUT = ("src/hwboot/linux.py",)

Breaks = Iterator[str]


def files(*suffixes: str, under: Iterable[str] = ("",)) -> list[Path]:
    """Tracked and unignored files. Without git, all files except generated ones."""
    listed = subprocess.run(
        ["git", "ls-files", "-co", "--exclude-standard", "-z"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if listed.returncode == 0:
        paths = [ROOT / name for name in listed.stdout.split("\0") if name]
    else:
        generated = {".venv", "build", "dist", "__pycache__", ".git"}
        paths = [path for path in ROOT.rglob("*") if not generated & set(path.relative_to(ROOT).parts)]
    prefixes = tuple(str(ROOT / folder) for folder in under)
    return sorted(
        path
        for path in set(paths)
        if path.is_file() and str(path).startswith(prefixes) and (not suffixes or path.suffix in suffixes)
    )


@lru_cache(maxsize=4)  # all rules look at one file after the other
def nodes(source: str) -> tuple[ast.AST, ...]:
    """All nodes of a module's syntax tree, starting with the module."""
    return tuple(ast.walk(ast.parse(source)))


def size(source: str) -> Breaks:
    """Modules, functions and lists of parameters stay small enough to read at once."""
    if (lines := source.count("\n")) > MODULE_LINES_MAX:
        yield f"1: {lines} lines, more than {MODULE_LINES_MAX}: split the module"
    for node in nodes(source):
        if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        if (length := (node.end_lineno or 0) - node.lineno + 1) > FUNCTION_LINES_MAX:
            yield f"{node.lineno}: {node.name} has {length} lines, more than {FUNCTION_LINES_MAX}"
        if (count := _parameters(node)) > PARAMETERS_MAX and not _is_command(node):
            yield f"{node.lineno}: {node.name} has {count} parameters, more than {PARAMETERS_MAX}: use a dataclass"


def _parameters(node: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    """Count the positional parameters, without `self`."""
    given = node.args.posonlyargs + node.args.args
    own = bool(given) and given[0].arg in ("self", "cls")
    return len(given) - own


def _is_command(node: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    """Whether this is a CLI command, whose parameters are its options."""
    return any("click.option" in ast.unparse(decorator) for decorator in node.decorator_list)


def names(source: str, path: str = "") -> Breaks:
    """No class, function or module has a vague name."""
    defined = [(1, part.removesuffix(".py"), VAGUE_TYPES) for part in path.split("/")]
    for node in nodes(source):
        if isinstance(node, ast.ClassDef):
            defined.append((node.lineno, node.name, VAGUE_TYPES))
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            defined.append((node.lineno, node.name, VAGUE))
    for line, name, banned in defined:
        words = {word.lower() for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name)}
        if vague := words & banned:
            yield f"{line}: the name {name} says nothing with `{vague.pop()}`: say what it is"


def docstring(source: str) -> Breaks:
    """Every module has a docstring."""
    module = nodes(source)[0]
    assert isinstance(module, ast.Module)
    if not ast.get_docstring(module):
        yield "1: the module has no docstring: say what it is, why so, and what to read next"


@cache
def imported(source: str) -> tuple[tuple[int, str], ...]:
    """Line and full name of everything that a module imports."""
    imports: list[tuple[int, str]] = []
    for node in nodes(source):
        if isinstance(node, ast.Import):
            imports += ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            imports += ((node.lineno, f"{node.module}.{alias.name}") for alias in node.names)
    return tuple(imports)


def mocks(source: str) -> Breaks:
    """Fakes are written by hand and proved by the contract suites."""
    for line, name in imported(source):
        if name.startswith("unittest.mock") or name.split(".")[0] == "mock":
            yield f"{line}: unittest.mock is for nothing: write a fake by hand"


def drivers(source: str, path: str) -> Breaks:
    """A driver is imported only by its owner."""
    for line, name in imported(source):
        home = DRIVERS.get(name.split(".")[0])
        if home and not path.startswith(home):
            places = home if isinstance(home, str) else " and ".join(home)
            yield f"{line}: {name} is imported here, but belongs to {places} alone"


def rare(source: str, path: str) -> Breaks:
    """Functions that some Pythons lack are called only from the module with the fallback."""
    if path in DO_WITHOUT:
        return
    last = {name.rpartition(".")[2] for name in RARE}
    for node in nodes(source):
        if isinstance(node, ast.Attribute) and node.attr in last and ast.unparse(node) in RARE:
            yield f"{node.lineno}: some Pythons lack {ast.unparse(node)}: use hwboot.linux"


def standard_library_only(source: str) -> Breaks:
    """For boot, which must start when everything installed is broken."""
    for line, name in imported(source):
        if name.split(".")[0] not in {*sys.stdlib_module_names, "hwboot"}:
            yield f"{line}: {name} is not part of Python: boot must start without it"


# One letter of each in brackets, so that this file does not find itself. SeaweedFS hard-codes its socket paths.
_MACHINE = re.compile(
    r"/roo[t]/|/hom[e]/(?!you\b|plc\b|user\b)\w+|/wor[k]/|/opt/wheel[s]|/tm[p]/(?!example|seaweedfs)\w+"
)
_INDEX = re.compile(r"pyp[i]\.org|pythonhoste[d]|registry\.npmj[s]|deb\.debia[n]|--(extra-)?index-ur[l]|--registr[y]")


def places(text: str) -> Breaks:
    """No file contains machine-specific paths or package sources."""
    for number, line in enumerate(text.splitlines(), 1):
        if match := _MACHINE.search(line):
            yield f"{number}: {match[0]} is a path of one machine"
        if match := _INDEX.search(line):
            yield f"{number}: {match[0]} is the name of a package index"


_LINK = re.compile(r"(?<!!)\[[^\]]*\]\(([^)\s]+)\)|!\[[^\]]*\]\(([^)\s]+)\)")


def links(text: str, path: Path) -> Breaks:
    """Links to files and headings in the repository resolve."""
    for number, line in enumerate(_outside_code(text), 1):
        for match in _LINK.finditer(line):
            target = match[1] or match[2]
            if re.match(r"[a-z]+:", target):
                continue
            name, _, heading = target.partition("#")
            file = (path.parent / name).resolve() if name else path
            if not file.exists():
                yield f"{number}: {target} leads nowhere"
            elif heading and file.suffix == ".md" and heading not in headings(file.read_text()):
                yield f"{number}: {file.name} has no heading #{heading}"


def _outside_code(text: str) -> Iterator[str]:
    fenced = False
    for line in text.splitlines():
        if line.lstrip().startswith("```"):
            fenced = not fenced
        yield "" if fenced else re.sub(r"`[^`]*`", "", line)


def headings(text: str) -> set[str]:
    """The heading anchors of a Markdown file."""
    titles = re.findall(r"^#+ +(.*?) *$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}
