"""Converts `lazy import` statements for Python 3.14, the newest version that conda-forge has for Windows.

A converted module gets its own `__builtins__` (`lazy_runtime.py`), which runs an import when its name is first missing
from the globals. Python thus still decides the scope of each name. Used by `wine.py`.
"""

import ast
from pathlib import Path

RUNTIME = Path(__file__).with_name("lazy_runtime.py")  # must be importable under this name
_INSTALL = f"__builtins__ = __import__({RUNTIME.stem!r}).LazyImports(globals())"


def without_lazy_imports(source: bytes) -> bytes:
    """Return an equivalent module. One without lazy imports is unchanged."""
    if b"lazy " not in source:
        return source
    module = ast.parse(source)
    names = {_bound_name(alias) for node in ast.walk(module) if getattr(node, "is_lazy", False) for alias in node.names}
    if not names:
        return source
    _TopLevel(names).visit(module)
    start = next(index for index, statement in enumerate(module.body) if not _must_come_first(statement))
    module.body[start:start] = ast.parse(_INSTALL).body
    return ast.unparse(module).encode()


def _bound_name(alias: ast.alias) -> str:
    return alias.asname or alias.name.partition(".")[0]


def _must_come_first(statement: ast.stmt) -> bool:
    match statement:
        case ast.Expr(ast.Constant()) | ast.ImportFrom(module="__future__"):
            return True
    return False


class _TopLevel(ast.NodeTransformer):
    """Rewrites the code of the module's own frame, which began with the ordinary builtins."""

    def __init__(self, names: set[str]) -> None:
        self._names = names

    def visit(self, node: ast.AST) -> ast.AST | list[ast.stmt]:
        match node:
            case ast.Import(is_lazy=1) | ast.ImportFrom(is_lazy=1):
                return [self._deferred(node, alias) for alias in node.names]
            case ast.Name(name, ast.Load()) if name in self._names:
                return ast.parse(f"__builtins__.load({name!r})", mode="eval").body
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef() | ast.Lambda():
                return self._visit_except(node, "body", "returns")
            case ast.arg() | ast.AnnAssign():
                return self._visit_except(node, "annotation")
        return self.generic_visit(node)

    def _visit_except(self, node: ast.AST, *fields: str) -> ast.AST:
        """These fields run in frames of their own."""
        skipped = {field: vars(node).pop(field) for field in fields if field in vars(node)}
        self.generic_visit(node)
        vars(node).update(skipped)
        return node

    def _deferred(self, node: ast.Import | ast.ImportFrom, alias: ast.alias) -> ast.stmt:
        eager = (
            ast.Import([alias]) if isinstance(node, ast.Import) else ast.ImportFrom(node.module, [alias], node.level)
        )
        return ast.parse(f"__builtins__.defer({_bound_name(alias)!r}, {ast.unparse(eager)!r})").body[0]
