"""Wraps a bundle in a Debian package.

dpkg owns only the bundle, which `postinst` installs. If it owned the unpacked files, an upgrade would delete modules
that running units have yet to import, and the version that a failed update rolls back to.
"""

import shutil
import subprocess
import tempfile
from pathlib import Path

from artifacts.libraries import GLIBC_MINOR

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
TEMPLATES = Path(__file__).with_name("debian")


def build(bundle: Path, version: str, architecture: str) -> Path:
    """Write the package next to the bundle, and return its path."""
    package = bundle.with_name(f"headworks_{version}_{ARCHITECTURES[architecture]}.deb")
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch, "root")

        def add(source: Path, target: str, mode: int = 0o644) -> None:
            (root / target).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, root / target)
            (root / target).chmod(mode)

        add(bundle, "usr/lib/headworks/headworks.run")
        add(bundle.with_suffix(".cdx.json"), "usr/share/doc/headworks/sbom.json")
        add(TEMPLATES / "copyright", "usr/share/doc/headworks/copyright")
        for script in ("postinst", "prerm"):
            add(TEMPLATES / script, f"DEBIAN/{script}", 0o755)
        fields = {"version": version, "architecture": ARCHITECTURES[architecture], "glibc_minor": GLIBC_MINOR}
        (root / "DEBIAN/control").write_text((TEMPLATES / "control").read_text().format(**fields))
        subprocess.run(["dpkg-deb", "--root-owner-group", "-Znone", "--build", root, package], check=True)
    return package
