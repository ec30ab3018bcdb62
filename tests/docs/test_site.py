"""The manual builds as a self-contained, searchable site with valid links and anchors."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

from support.browser import chromium
from support.docs import ROOT


def build(project: Path, site: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "mkdocs", "build", "--site-dir", str(site)]
    return subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)


def test_site_builds_with_search_and_without_external_assets(tmp_path: Path) -> None:
    result = build(ROOT, tmp_path)
    assert result.returncode == 0, result.stderr
    sections = json.loads((tmp_path / "search/search_index.json").read_text())["docs"]
    assert "concepts.html#glossary" in {section["location"] for section in sections}
    assert '<span class="filename">platform.yaml</span>' in (tmp_path / "programs/services.html").read_text()
    for source in (ROOT / "docs").rglob("*.md"):
        html = (tmp_path / source.relative_to(ROOT / "docs").with_suffix(".html")).read_text()
        assert not re.search(r'<(?:link|script|img)\b[^>]*"https?://', html), source
        assert not re.search(r"<p>```|^\|---", html, re.MULTILINE), f"{source} has an unrendered code block or table"
    with chromium() as browser:
        page = browser.new_page()
        page.goto((tmp_path / "programs/services.html").as_uri())
        page.get_by_role("textbox", name="Search").press_sequentially("invariants")
        page.locator(".md-search-result__link[href*='ARCHITECTURE.html']").first.wait_for(timeout=120_000)


def test_broken_links_and_anchors_fail_the_build(tmp_path: Path) -> None:
    (tmp_path / "mkdocs.yml").write_text((ROOT / "mkdocs.yml").read_text().partition("\nnav:")[0])
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs/index.md").write_text("[page](missing.md), [anchor](index.md#missing)\n")
    result = build(tmp_path, tmp_path / "site")
    assert result.returncode != 0
    assert re.search(r"WARNING.*missing\.md", result.stderr)
    assert re.search(r"WARNING.*#missing", result.stderr)
