"""Only a connector's own package tests the names of its schemes, or imports its modules. Others ask its declaration."""

import ast
import re
from collections.abc import Iterator, Sequence

import pytest

from headworks.connector_api.registry import DECLARATIONS
from support.tidy import ROOT, files

PACKAGE_OF = {
    name: module.__name__.split(".")[2]
    for module in DECLARATIONS
    for connector in (*getattr(module, "SOURCES", ()), *getattr(module, "TARGETS", ()))
    for name in (connector.scheme.name, *connector.scheme.aliases)
}
# These also name probes, engines and keys. They count only where the expression mentions a stage's address.
COMMON_WORDS = {"file", "http", "https", "kafka", "plugin", "serial", "tcp", "topic"}
STAGE_ADDRESS = re.compile(
    r"(source|target|address)\w*(\(.*\)|\))?\.kind|(stage|spec)\.source|scheme\.name|SOURCES|TARGETS|SCHEMES"
)
# Where the name of a connector means something other than the address of a stage
OTHER_MEANINGS = {
    "postgresql": (
        *("config/store_address.py", "store/cluster_engines.py", "system/cluster/store/store_routes.py"),  # the store
        *("config/building/host_checks.py", "config/building/policies.py", "host/smoke_tests/"),  # SQL probes
        *("config/importers/crontab.py", "config/reading/confinement.py", "operations/machine/"),  # the program
    ),
    "redis": (  # the engine of live values, and its extra
        *("values/", "config/building/values.py", "system/unit_data/unit_data.py", "system/health/platform.py"),
        "extras.py",
    ),
    "sqlite": ("config/building/policies.py", "host/smoke_tests/"),  # SQL probes
    "parquet": ("config/recipes/backup_task.py", "operations/offsite/attachments.py"),  # backups on S3
}
# Scripts that run servers, lists of package extras, and the upgrade notes of one release
EXEMPT = ("recipes/", "cli/commands/init.py", "config/needed_extras.py", "migrations/default_notes.py")
_STRING_TESTS = ("startswith", "removeprefix", "get")


def _tested_operands(node: ast.AST) -> Sequence[ast.expr | None]:
    """The expressions that a node compares with, looks up or lists."""
    match node:
        case ast.Compare():
            return [node.left, *node.comparators]
        case ast.Call(func=ast.Attribute(attr=method)) if method in _STRING_TESTS:
            return node.args[:1]
        case ast.Tuple() | ast.List() | ast.Set():
            return node.elts
        case ast.Dict():
            return node.keys
        case ast.Subscript():
            return [node.slice]
        case ast.MatchValue() | ast.Assign():
            return [node.value]
    return []


def _tested_words(node: ast.AST) -> Iterator[str]:
    match node:
        case ast.Call(func=ast.Attribute(value=ast.Name(id="re")), args=[ast.Constant(value=str(pattern)), *_]):
            yield from re.findall(r"[\w.]+(?=[:|)])", pattern.replace("\\.", "."))
    for operand in _tested_operands(node):
        for item in operand.elts if isinstance(operand, ast.Tuple | ast.Set | ast.List) else [operand]:
            if isinstance(item, ast.Constant) and isinstance(item.value, str):
                yield item.value.removeprefix(".to.").rstrip(":/.")  # also as part of a consumer group


def _imported_packages(node: ast.AST) -> set[str]:
    if not isinstance(node, ast.Import | ast.ImportFrom):
        return set()
    prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
    names = (prefix + alias.name for alias in node.names)
    return {name.split(".")[2] for name in names if name.startswith("headworks.connectors.")} & {*PACKAGE_OF.values()}


def violations(source: str, path: str) -> Iterator[str]:
    """`path` is relative to the package `headworks`."""
    for node in ast.walk(ast.parse(source)):
        for package in _imported_packages(node):
            if not path.startswith(f"connectors/{package}/"):
                yield f"{path} imports the connector {package}"
        for word in PACKAGE_OF.keys() & _tested_words(node):
            package = PACKAGE_OF[word]
            if path.startswith((f"connectors/{package}/", *EXEMPT, *OTHER_MEANINGS.get(package, ()))):
                continue
            if word not in COMMON_WORDS or STAGE_ADDRESS.search(ast.unparse(node)):
                yield f"{path} tests the scheme {word}: {ast.unparse(node)[:80]}"


def test_no_module_singles_out_a_connector() -> None:
    mentions_connector = re.compile("|".join(["connectors", *(name.partition(".")[0] for name in PACKAGE_OF)]))
    found = list[str]()
    for path in files(".py", under=("src/headworks",)):
        if mentions_connector.search(source := path.read_text()):
            found += violations(source, path.relative_to(ROOT / "src/headworks").as_posix())
    assert not found, "\n".join([*found, "declare the property in connector_api/declaration.py instead"])


@pytest.mark.parametrize(
    ("package", "sample"),
    [
        ("modbus", 'kind == "modbus"'),
        ("sqlite", 'FILES = ("sqlite", "other")'),
        ("sqlite", '".to.sqlite." in group'),
        ("parquet", 'REASONS = {"s3": "immutable"}'),
        ("postgresql", 'text.startswith("postgres://")'),
        ("opcua", r're.match(r"opc\.tcp:.*", text)'),
        ("mqtt", 'match kind:\n case "mqtts": pass'),
        ("http", 'route.target.kind in ("http", "https")'),
        ("http", 'connector is SOURCES["webhook"]'),
        ("kafka", 'parse_address(text).kind != "topic"'),
        ("http", "from headworks.connectors.http.declaration import WEBHOOK"),
        ("mqtt", "from headworks.connectors import mqtt"),
    ],
)
def test_a_violation_is_found_only_outside_the_package(package: str, sample: str) -> None:
    assert list(violations(sample, "stage/delivery.py"))
    assert not list(violations(sample, f"connectors/{package}/declaration.py"))
