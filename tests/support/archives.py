"""Builds archives entry by entry, including malformed ones."""

import io
import stat
import tarfile
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

APP = "app: shop\n"


class Item(NamedTuple):
    name: str
    text: str = ""
    kind: bytes = tarfile.REGTYPE
    target: str = ""
    mode: int = 0o644


def link(name: str, target: str) -> Item:
    return Item(name, "", tarfile.SYMTYPE, target, 0o777)


def write_tar(path: Path, items: Sequence[Item], mode: str = "w:gz") -> Path:
    with tarfile.open(path, mode) as archive:  # type: ignore[call-overload]
        for item in items:
            info, data = tarfile.TarInfo(item.name), item.text.encode()
            info.type, info.linkname, info.mode, info.size = item.kind, item.target, item.mode, len(data)
            archive.addfile(info, io.BytesIO(data))
    return path


def write_zip(path: Path, items: Sequence[Item]) -> Path:
    kinds = {tarfile.REGTYPE: stat.S_IFREG, tarfile.SYMTYPE: stat.S_IFLNK, tarfile.DIRTYPE: stat.S_IFDIR}
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        for item in items:
            info = zipfile.ZipInfo(item.name, (2026, 1, 2, 3, 4, 6))
            info.create_system, info.external_attr = 3, (kinds.get(item.kind, stat.S_IFIFO) | item.mode) << 16
            archive.writestr(info, item.target or item.text, zipfile.ZIP_DEFLATED)
    return path


def tree(folder: Path) -> dict[str, str]:
    """The contents of a directory: the text of files, `-> target` for links, `/` for directories."""
    contents = {}
    for path in sorted(folder.rglob("*")):
        name = str(path.relative_to(folder))
        if path.is_symlink():
            contents[name] = f"-> {path.readlink()}"
        else:
            contents[name] = "/" if path.is_dir() else path.read_text("utf-8", "replace")
    return contents
