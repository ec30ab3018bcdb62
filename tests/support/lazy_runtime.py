"""The `__builtins__` of a module that `lazy_conversion.py` has converted. Runs on Python 3.14."""

import builtins
from typing import Any


class LazyImports(dict[str, Any]):
    """The builtins, and the module's deferred imports."""

    def __init__(self, namespace: dict[str, Any]) -> None:
        super().__init__(vars(builtins))
        self._namespace = namespace
        self._statements: dict[str, list[str]] = {}  # `import a.b` and `import a.c` bind the same name
        namespace["__getattr__"] = self._attribute

    def defer(self, name: str, statement: str) -> None:
        """Bind a name to an import statement that has not run yet."""
        self.pop(name, None)
        self._namespace.pop(name, None)
        self._statements.setdefault(name, []).append(statement)

    def load(self, name: str) -> Any:
        """Look up a global name."""
        return self._namespace[name] if name in self._namespace else self[name]

    def __missing__(self, name: str) -> Any:
        imported: dict[str, Any] = {}
        for statement in self._statements[name]:
            exec(statement, self._namespace, imported)
        return self._namespace.setdefault(name, imported[name])

    def _attribute(self, name: str) -> Any:
        if name not in self._statements:
            raise AttributeError(f"module {self._namespace['__name__']!r} has no attribute {name!r}")
        return self[name]
