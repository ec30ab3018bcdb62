"""Assembles a bundle: header.sh, followed by a compressed tar archive.

boot.sh        first, so that it can be extracted quickly
python/        the interpreter
environment/   Headworks and its dependencies, with `wheels` for the extras, `licenses` and `sbom.json`
"""

import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from artifacts import interpreter, libraries
from headworks.operations.services.conda import PackageRecord

HEADER = Path(__file__).with_name("header.sh")
MTIME = 1_700_000_000  # of all files; bytecode records that of its source


def build(source: Path, version: str, architecture: str, output: Path, cache: Path) -> Path:
    """Write the bundle of a source tree and its SBOM, and return the bundle's path."""
    bundle = output / f"headworks-{version}-linux-{architecture}.run"
    with tempfile.TemporaryDirectory() as scratch:
        tree = Path(scratch, "tree")
        tools = Path(scratch, "tools")
        interpreter.build(platform.machine(), tools, cache)
        python = tools / "python" / interpreter.EXECUTABLE
        components = [_component("conda", record) for record in interpreter.build(architecture, tree, cache)]
        components += [_component("pypi", record) for record in libraries.build(source, architecture, tree, python)]
        _check_glibc(tree)
        sbom = {
            "bomFormat": "CycloneDX",
            "specVersion": "1.5",
            "metadata": {"component": {"type": "application", "name": "headworks", "version": version}},
            "components": components,
        }
        for path in (tree / "environment/sbom.json", bundle.with_suffix(".cdx.json")):
            path.write_text(json.dumps(sbom, indent=1) + "\n")
        (tree / "licenses").rename(tree / "environment/licenses")
        shutil.copy(source / "boot.sh", tree)
        recipe = interpreter.LOCK.read_bytes() + Path(interpreter.__file__).read_bytes()
        (tree / "python/build").write_text(hashlib.sha256(recipe).hexdigest()[:8])
        _compile(tree, python)
        pack(tree, version, architecture, bundle)
    return bundle


def pack(tree: Path, version: str, architecture: str, bundle: Path) -> None:
    """Write the header and the archive."""
    options = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=u+w,go-w,a+rX", f"--mtime=@{MTIME}"]
    payload = subprocess.check_output(["tar", "-czf", "-", *options, *sorted(os.listdir(tree))], cwd=tree)
    header = HEADER.read_text()
    values = {
        "VERSION": version,
        "ARCHITECTURE": architecture,
        "GLIBC_MINOR": libraries.GLIBC_MINOR,
        "SHA256": hashlib.sha256(payload).hexdigest(),
        "PAYLOAD_LINE": header.count("\n") + 1,
    }
    for name, value in values.items():
        header = header.replace(f"@{name}@", str(value))
    bundle.write_bytes(header.encode() + payload)
    bundle.chmod(0o755)


def _component(registry: str, record: PackageRecord) -> dict[str, object]:
    component = {
        "type": "library",
        "name": record["name"],
        "version": record["version"],
        "licenses": [{"license": {"name": record["license"]}}],
        "hashes": [{"alg": "SHA-256", "content": record["sha256"]}],
    }
    if record["name"] != "headworks":  # not published in a registry
        component["purl"] = f"pkg:{registry}/{record['name']}@{record['version']}"
    return component


def _check_glibc(tree: Path) -> None:
    """The wheels of extras are still packed; their tags make the same promise."""
    for binary in (tree / "python" / interpreter.EXECUTABLE, *tree.rglob("*.so"), *tree.rglob("*.so.*")):
        versions = subprocess.check_output(["readelf", "--version-info", binary], text=True)
        minor = max(map(int, re.findall(r"GLIBC_2\.(\d+)", versions)), default=0)
        if minor > libraries.GLIBC_MINOR:
            raise SystemExit(f"{binary.relative_to(tree)} needs glibc 2.{minor}")


def _compile(tree: Path, python: Path) -> None:
    for module in tree.rglob("*.py"):
        os.utime(module, (MTIME, MTIME))
    options = ["-q", "-j0", "--invalidation-mode=timestamp", "-x", "/headworks/(examples|recipes)/", "-s", str(tree)]
    subprocess.run([python, "-I", "-m", "compileall", *options, tree], check=True)
