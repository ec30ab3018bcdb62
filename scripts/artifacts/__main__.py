"""The command line of `make dist`."""

import argparse
import hashlib
import os
import platform
import tomllib
from pathlib import Path

from artifacts import bundle, deb, interpreter

ROOT = Path(__file__).resolve().parents[2]


def main() -> None:
    """Build the artifacts of each architecture, and list the checksums of all in the output directory."""
    parser = argparse.ArgumentParser(prog="make dist")
    parser.add_argument("--arch", nargs="+", choices=list(deb.ARCHITECTURES), default=[platform.machine()])
    parser.add_argument("--source", type=Path, default=ROOT)
    parser.add_argument("--output", type=Path, default=ROOT / "dist")
    parser.add_argument("--lock", action="store_true", help="only pin the newest interpreter")
    options = parser.parse_args()
    if options.lock:
        interpreter.lock()
        return
    os.umask(0o022)
    options.output.mkdir(parents=True, exist_ok=True)
    version = tomllib.loads((options.source / "pyproject.toml").read_text())["project"]["version"]
    for architecture in options.arch:
        file = bundle.build(options.source.resolve(), version, architecture, options.output, ROOT / "build/conda")
        print(file, deb.build(file, version, architecture), sep="\n")
    artifacts = sorted(options.output.glob("headworks[-_]*"))
    lines = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in artifacts]
    (options.output / "SHA256SUMS").write_text("".join(lines))


if __name__ == "__main__":
    main()
