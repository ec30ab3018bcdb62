"""Serves the files in `static/`.

They are read at startup, so that they match the running code even during an update. The update replaces the process
(`host/installed_code.py`), and open tabs then load the new page.

A browser loads the page with three requests: the HTML, which includes the current user, the styles, and a bundle of
all scripts. The URLs of the last two contain a digest, so they are cached until they change.

In the bundle, each module is a block that follows its dependencies:

    const modules = {};
    { // view.js
    const { h, panel } = modules["parts.js"];
    …
    modules["view.js"] = { View };
    }

Imports must have the form `import { a, b as c } from "./file.js";`, and `export` must prefix a declaration. Other
forms are rejected; a test bundles the page.
"""

import gzip
import hashlib
import posixpath
import re
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from starlette.requests import Request
from starlette.responses import Response

from headworks.errors import NotFound

STATIC = Path(__file__).parent / "static"
INDEX, BUNDLE, STYLES = "index.html", "console.js", "console.css"
THEMES = ("light", "dark")
FOREVER = "max-age=31536000, immutable"  # the URL changes with the content
TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}

IMPORT = re.compile(r'^import \{([^}]*)\} from "([^"]+)";$', re.MULTILINE)
EXPORT = re.compile(r"^export (?=(?:const|class|function|async function) (\w+))", re.MULTILINE)
OTHER = re.compile(r"^(?:import|export)\b.*|\bimport\(.*", re.MULTILINE)
JSDOC = re.compile(r"/\*\*\s.*?\*/", re.DOTALL)  # its types may be imported


class _Page(NamedTuple):
    data: bytes
    compressed: bytes
    etag: str


class Pages:
    """A snapshot of all files. A tab with a different `digest` reloads."""

    def __init__(self, directory: Path = STATIC) -> None:
        paths = (path for path in directory.rglob("*") if path.suffix in TYPES)
        self._files = {path.relative_to(directory).as_posix(): path.read_bytes() for path in paths}
        scripts = {name: data.decode() for name, data in self._files.items() if name.endswith(".js")}
        self._files[BUNDLE] = bundle(scripts, "app.js").encode()
        self._pages: dict[str, _Page] = {}
        etags = "".join(self._page(name).etag for name in (INDEX, BUNDLE, STYLES))
        self.digest = hashlib.blake2b(etags.encode(), digest_size=6).hexdigest()

    def index(self, http: Request, session_json: bytes) -> Response:
        """Serve the index page. `session_json` is the JSON response of `GET session`, or empty if that is unknown."""
        text = self._page(INDEX).data.decode()
        for name in (BUNDLE, STYLES):
            text = text.replace(f'"{name}"', f'"{name}?v={self._page(name).etag[1:-1]}"')
        safe = session_json.decode().replace("<", "\\u003c")  # a platform name must not close the element
        text = text.replace('id="me">', f'id="me">{safe}')
        if (theme := http.cookies.get("theme")) in THEMES:
            text = text.replace("<html ", f'<html data-theme="{theme}" ', 1)
        return Response(text, media_type=TYPES[".html"])

    def answer(self, http: Request) -> Response:
        """Serve the requested file."""
        name = http.path_params["path"]
        if name not in self._files:
            raise NotFound(f"cannot find the page {name[:200]!r}", code="no_such_page")
        page = self._page(name)
        is_versioned = http.query_params.get("v") == page.etag[1:-1]
        headers = {
            "etag": page.etag,
            "cache-control": FOREVER if is_versioned else "no-cache",
            "vary": "accept-encoding",
        }
        if http.headers.get("if-none-match", "").removeprefix("W/") == page.etag:
            return Response(status_code=304, headers=headers)
        is_compressed = "gzip" in http.headers.get("accept-encoding", "")
        if is_compressed:
            headers["content-encoding"] = "gzip"
        data = page.compressed if is_compressed else page.data
        return Response(data, headers=headers, media_type=TYPES[Path(name).suffix])

    def _page(self, name: str) -> _Page:
        if name not in self._pages:
            data = self._files[name]
            etag = f'"{hashlib.blake2b(data, digest_size=12).hexdigest()}"'
            self._pages[name] = _Page(data, gzip.compress(data, 9, mtime=0), etag)
        return self._pages[name]


def bundle(files: Mapping[str, str], first: str) -> str:
    """Bundle the module `first` with its transitive imports."""
    blocks: dict[str, str] = {}
    _add(files, first, blocks, ())
    return "".join(["const modules = {};\n", *blocks.values()])


def _add(files: Mapping[str, str], name: str, blocks: dict[str, str], importers: tuple[str, ...]) -> None:
    if name in blocks:
        return
    if name in importers:
        raise ValueError(f"circular import: {' → '.join((*importers, name))}")
    text = files[name]
    directory = posixpath.dirname(name)

    def replace_import(match: re.Match[str]) -> str:
        other = posixpath.normpath(posixpath.join(directory, match[2]))
        _add(files, other, blocks, (*importers, name))
        return f'const {{{match[1].replace(" as ", ": ")}}} = modules["{other}"];'

    text = IMPORT.sub(replace_import, text)
    names = EXPORT.findall(text)
    text = EXPORT.sub("", text)
    if other := OTHER.search(JSDOC.sub("", text)):
        raise ValueError(f"cannot bundle this line of {name}: {other[0]}")
    blocks[name] = f'{{ // {name}\n{text}\nmodules["{name}"] = {{ {", ".join(names)} }};\n}}\n'
