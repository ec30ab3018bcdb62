"""The copy of the source that runs under Wine imports the same modules at the same moments as the original."""

import subprocess
import sys
from pathlib import Path

import pytest

from support.lazy_conversion import RUNTIME, without_lazy_imports

LIBRARY = {
    "parts/__init__.py": "lazy from .first import value as exported",
    "parts/first.py": "print('first')\nvalue = 1",
    "parts/second.py": "print('second')\nclass TimeoutError: pass\ndef decorate(function): return function",
}
PROGRAMS = {
    "unused": "lazy import missing\ndef f(x: missing.A) -> missing.B: pass\ny: missing.C = 1\nprint('end')",
    "function": "lazy from parts.first import value\ndef f(): return value\nprint('before')\nprint(f(), f())",
    "top level": "'Doc.'\nlazy import parts.first as first\nprint('before')\nprint(first.value, __doc__)",
    "class": "lazy from parts.first import value\nprint('before')\nclass A: x = value\nprint(A.x)",
    "signature": "lazy from parts import first, second\n@second.decorate\ndef f(x=first.value): print(x)\nf()",
    "shadowed": "lazy import missing\ndef f(missing): return missing\nprint(f(2))",
    "builtin": "lazy from parts.second import TimeoutError\nprint((lambda: TimeoutError)())",
    "exported": "import parts\nprint('before', hasattr(parts, 'other'))\nfrom parts import exported\nprint(exported)",
    "annotation": "lazy from parts.second import TimeoutError\ndef f(x: TimeoutError): pass\nprint(f.__annotations__)",
    "failure": "lazy import missing\ndef f(): missing.x\ntry: f()\nexcept ImportError as error: print(error.name)",
}


def output(directory: Path, files: dict[str, bytes]) -> str:
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)
    return subprocess.check_output([sys.executable, "-S", "main.py"], cwd=directory, text=True)


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_converted_program_has_the_same_output(name: str, tmp_path: Path) -> None:
    original = {path: text.encode() for path, text in (LIBRARY | {"main.py": PROGRAMS[name]}).items()}
    converted = {path: without_lazy_imports(source) for path, source in original.items()}
    assert not any(b"lazy " in source for source in converted.values())
    converted[RUNTIME.name] = RUNTIME.read_bytes()
    assert output(tmp_path / "converted", converted) == output(tmp_path / "original", original)
