"""Makes a relocatable CPython from conda-forge's packages, which python.json pins by checksum.

Python finds its modules and libraries relative to its executable. The remaining paths, which conda would point into an
environment, are pointed at the operating system's certificates, time zones and terminal descriptions.
"""

import io
import json
import re
import shutil
import subprocess
import tarfile
import tempfile
import zipfile
from pathlib import Path

import cramjam

from headworks.config.recipes.architecture import SUBDIRS
from headworks.foundation.outbound import DIRECT
from headworks.operations.services.conda import CondaChannel, PackageRecord, configured_source, download_file, is_intact

VERSION = "3.15"
LOCK = Path(__file__).with_name("python.json")
EXECUTABLE = f"bin/python{VERSION}"
STDLIB = f"lib/python{VERSION}"
# GNU Readline is omitted because of its licence, and Tk because it needs X11.
PACKAGES = "python bzip2 libexpat libffi liblzma libmpdec libsqlite libuuid libzlib ncurses openssl zstd"
# Some builds of SQLite link ICU, which takes 40 MB and needs a newer libstdc++ than Debian 12 has.
SQLITE_WITHOUT_ICU = {"aarch64": "libsqlite=3.52.0=h022381a_0"}
OMITTED = (
    "config-* idlelib test tkinter turtle* site-packages/* _sysconfigdata_*conda* *.orig **/__pycache__ "
    "lib-dynload/readline.* lib-dynload/_tkinter.* lib-dynload/*test* lib-dynload/xx*"
)
SYSTEM_LIBRARY = re.compile(r"ld-linux.*|lib(c|dl|m|pthread|rt|util|gcc_s)\.so.*")
NO_PREFIX = b"/usr/lib/headworks/none"  # only root could create it
SYSTEM_PATHS = {
    b"/ssl/cert.pem": b"/etc/pki/tls/cert.pem",  # RHEL
    b"/ssl/certs": b"/etc/ssl/certs",  # Debian and most others
    b"/share/terminfo": b"/etc/terminfo:/lib/terminfo:/usr/share/terminfo",
    b"/share/zoneinfo": b"/usr/share/zoneinfo",
}
RELOCATE_SYSCONFIG = f"""
import sys
for name, value in build_time_vars.items():
    if isinstance(value, str):
        build_time_vars[name] = value.replace({NO_PREFIX.decode()!r}, sys.base_prefix)
"""


def lock() -> None:
    """Pin the newest packages for each architecture."""
    fields = ("name", "version", "license", "subdir", "fn", "size", "sha256")
    pinned = {}
    with tempfile.TemporaryDirectory() as scratch:
        channel = CondaChannel(configured_source(), Path(scratch), print)
        for architecture, subdir in SUBDIRS.items():
            records = {record["name"]: record for record in channel.resolve([f"python={VERSION}"], subdir)}
            if "icu" in records and architecture in SQLITE_WITHOUT_ICU:
                others = channel.resolve([SQLITE_WITHOUT_ICU[architecture]], subdir)
                records["libsqlite"] = next(record for record in others if record["name"] == "libsqlite")
            pinned[architecture] = [{field: records[name][field] for field in fields} for name in PACKAGES.split()]
    LOCK.write_text(json.dumps(pinned, indent=1) + "\n")


def build(architecture: str, tree: Path, cache: Path) -> list[PackageRecord]:
    """Create `python` and its `licenses` in `tree`, and return the packages that they came from."""
    target = tree / "python"
    records = json.loads(LOCK.read_text())[architecture]
    with tempfile.TemporaryDirectory() as scratch:
        packages = Path(scratch)
        for record in records:
            _unpack(_download(record, cache), packages / record["name"])
        _copy_python(packages / "python", target)
        used = {"python", *_copy_libraries(packages, target)}
        for name in used:
            if (licenses := packages / name / "info/licenses").exists():  # SQLite is in the public domain
                shutil.copytree(licenses, tree / "licenses" / name)
    _use_letter_directories(target / "lib/libtinfow.so.6")
    binaries = [target / EXECUTABLE, *target.glob(f"{STDLIB}/lib-dynload/*.so")]
    subprocess.run([f"{architecture}-linux-gnu-strip", "--strip-debug", *binaries], check=True)
    return [record for record in records if record["name"] in used]


def _download(record: PackageRecord, cache: Path) -> Path:
    name = f"{record['subdir']}/{record['fn']}"
    if not is_intact(cache / name, record):
        source = configured_source()
        url = source if "://" in source else Path(source).as_uri()
        download_file(f"{url}/{name}", record, cache / name, lambda _: None, durable=False, outbound=DIRECT)
    return cache / name


def _unpack(package: Path, directory: Path) -> None:
    with zipfile.ZipFile(package) as outer:
        for name in outer.namelist():
            if name.endswith(".tar.zst"):
                with tarfile.open(fileobj=io.BytesIO(bytes(cramjam.zstd.decompress(outer.read(name))))) as inner:
                    inner.extractall(directory)
    for entry in json.loads((directory / "info/paths.json").read_text())["paths"]:
        if placeholder := entry.get("prefix_placeholder"):
            file = directory / entry["_path"]
            relocate = relocate_binary if entry["file_mode"] == "binary" else relocate_text
            file.write_bytes(relocate(file.read_bytes(), placeholder.encode()))


def relocate_text(text: bytes, placeholder: bytes) -> bytes:
    """Replace the paths that begin with the build's prefix."""
    for suffix, path in SYSTEM_PATHS.items():
        text = text.replace(placeholder + suffix, path)
    return text.replace(placeholder, NO_PREFIX)


def relocate_binary(data: bytes, placeholder: bytes) -> bytes:
    """Like `relocate_text`, but pad each C string to its former length. conda's placeholders have 255 characters."""

    def padded(string: re.Match[bytes]) -> bytes:
        return relocate_text(string[0], placeholder).ljust(len(string[0]), b"\0")

    return re.sub(re.escape(placeholder) + rb"[^\0]*", padded, data)


def _use_letter_directories(library: Path) -> None:
    """conda's ncurses looks for `terminfo/./78/xterm`, whereas distributions have `terminfo/x/xterm`."""
    library.write_bytes(library.read_bytes().replace(b"%s/./%02x/%s\0", b"%s/././%c/%s\0"))


def _copy_python(package: Path, target: Path) -> None:
    for name in (STDLIB, "include"):
        shutil.copytree(package / name, target / name, symlinks=True)
    for pattern in OMITTED.split():
        for path in list((target / STDLIB).glob(pattern)):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
    (target / "bin").mkdir()
    shutil.copy(package / EXECUTABLE, target / EXECUTABLE)
    for name in ("python", "python3"):
        (target / "bin" / name).symlink_to(f"python{VERSION}")
    (sysconfig,) = (target / STDLIB).glob("_sysconfigdata_*.py")
    sysconfig.write_text(re.sub(r" -B \S+compiler_compat", "", sysconfig.read_text()) + RELOCATE_SYSCONFIG)


def _copy_libraries(packages: Path, target: Path) -> set[str]:
    """Copy the shared libraries that the interpreter needs, and return the names of their packages."""
    used = set()
    pending = [target / EXECUTABLE, *target.rglob("*.so")]
    while pending:
        dynamic_section = subprocess.check_output(["readelf", "--dynamic", pending.pop()], text=True)
        for name in re.findall(r"\(NEEDED\).*\[(.*)]", dynamic_section):
            copy = target / "lib" / name
            if SYSTEM_LIBRARY.fullmatch(name) or copy.exists():
                continue
            library = next(packages.glob(f"*/lib/{name}"), None)
            if library is None:
                raise SystemExit(f"Python needs {name}; add its package to PACKAGES in {__file__}")
            shutil.copy(library, copy)
            used.add(library.parents[1].name)
            pending.append(copy)
    return used
