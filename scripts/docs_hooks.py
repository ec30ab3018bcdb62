"""MkDocs hooks that adapt the manual's Markdown, which is also read in the repository, to the site."""

import json
import posixpath
import re
from pathlib import Path
from typing import Any

from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parents[1]
ROOT_PAGES = ("ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md")
ANNOTATED_FENCE = re.compile(r"^( *```\w+) (.+)$", re.MULTILINE)
RELATIVE_LINK = re.compile(r"\[([^\[\]]+)\]\(([^)#:]+)(#[^)]*)?\)")

# A page that is opened from disk may start a worker from a blob, but not from a file.
SEARCH_LOADER_PATH = "search/loader.js"
SEARCH_LOADER = """
if (location.protocol === "file:") {
  window.Worker = class extends Worker {
    constructor() { super(URL.createObjectURL(new Blob([%s]))); }
  };
}
"""


def on_config(config: Any) -> None:
    """Replace the script that the offline plugin would load from a CDN."""
    config.extra["polyfills"] = [SEARCH_LOADER_PATH]


def on_files(files: Files, config: Any) -> None:
    """Add the search loader and the pages from the root of the repository."""
    (worker,) = (file for file in files if re.search(r"workers/search\..*\.js$", file.src_uri))
    files.append(File.generated(config, SEARCH_LOADER_PATH, content=SEARCH_LOADER % json.dumps(worker.content_string)))
    for path in ROOT.glob("*.md"):
        if path.name in ROOT_PAGES:
            files.append(File.generated(config, path.name, abs_src_path=str(path)))


def on_page_markdown(markdown: str, page: Any, **_: object) -> str:
    """Turn test annotations into file captions, and links that leave the site into repository paths."""
    site_directory = posixpath.dirname(page.file.src_uri) or "."
    source_directory = "." if page.file.src_uri in ROOT_PAGES else f"docs/{site_directory}"

    def caption(fence: re.Match[str]) -> str:
        file = re.search(r"\b(?:file|append)=(\S+)", fence[2])
        return f'{fence[1]} title="{file[1]}"' if file else fence[1]

    def site_link(link: re.Match[str]) -> str:
        text, target, anchor = link.groups("")
        path = posixpath.normpath(posixpath.join(source_directory, target))
        if path.startswith("docs/") or path in ROOT_PAGES:
            return f"[{text}]({posixpath.relpath(path.removeprefix('docs/'), site_directory)}{anchor})"
        return f"`{path}`" if path.endswith(text.strip("`")) else f"{text} (`{path}`)"

    return RELATIVE_LINK.sub(site_link, ANNOTATED_FENCE.sub(caption, markdown))
