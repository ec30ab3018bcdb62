"""Console assets: one script bundle with a content-dependent URL, and the clock transitions of a time zone."""

import re
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest
from starlette.requests import Request

from headworks.console.pages import STATIC, Pages, bundle
from headworks.console.settings import clocks


def request(path: str = "", query: str = "", **headers: str) -> Request:
    named = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
    scope = {"type": "http", "headers": named, "query_string": query.encode(), "path_params": {"path": path}}
    return Request(scope)


def test_modules_are_ordered_after_their_imports() -> None:
    """`tests/system/console` runs the bundle in a browser."""
    files = {
        "app.js": 'import { a as one } from "./b.js";\nimport { page } from "./pages/c.js";\npage(one);\n',
        "b.js": "export const a = 1;\n",
        "pages/c.js": 'import {\n  a,\n} from "../b.js";\nexport function page() {}\n',
        "unused.js": "fail();\n",
    }
    text = bundle(files, "app.js")
    assert re.findall(r"^{ // (.+)", text, re.MULTILINE) == ["b.js", "pages/c.js", "app.js"]
    assert 'const { a: one } = modules["b.js"];' in text
    assert 'modules["pages/c.js"] = { page };' in text
    assert "import" not in text


@pytest.mark.parametrize(
    "line", ['import a from "./b.js";', "export default 1;", "export let a = 1;", "const a = await import(`./b.js`);"]
)
def test_an_unsupported_script_line_is_refused(line: str) -> None:
    with pytest.raises(ValueError, match=r"cannot bundle this line of app\.js"):
        bundle({"app.js": line, "b.js": ""}, "app.js")


def test_scripts_that_import_each_other_are_refused() -> None:
    with pytest.raises(ValueError, match=r"a\.js → b\.js → a\.js"):
        bundle({"a.js": 'import { b } from "./b.js";', "b.js": 'import { a } from "./a.js";'}, "a.js")


def test_asset_names_allow_caching() -> None:
    pages = Pages()
    html = pages.index(request(cookie="theme=dark"), b'{"platform": "</script><b>"}').body.decode()
    assert '<html data-theme="dark"' in html
    assert "</script><b>" not in html
    version = html.partition('"console.js?v=')[2].partition('"')[0]
    kept = pages.answer(request("console.js", f"v={version}"))
    assert "immutable" in kept.headers["cache-control"]
    assert b"pages/topics.js" in kept.body
    assert pages.answer(request("console.js", "v=older")).headers["cache-control"] == "no-cache"
    assert "data-theme" not in pages.index(request(cookie="theme=x"), b"").body.decode()


def test_dst_transitions_of_a_zone_are_listed() -> None:
    now = datetime(2026, 12, 24, tzinfo=UTC).timestamp()
    summer = datetime(2026, 3, 29, 1, tzinfo=UTC).timestamp()
    assert (summer, 7200, "CEST") in clocks("Europe/Berlin", now)["periods"]
    assert [period[1:] for period in clocks("Asia/Seoul", now)["periods"]] == [(32400, "KST")]
    assert clocks("Asia/Kathmandu", now)["periods"][0][2] == "GMT+5:45"
    assert clocks("America/Sao_Paulo", now)["periods"][0][2] == "GMT-3"


def test_an_update_changes_the_page_together_with_the_process(tmp_path: Path) -> None:
    """Until then the old process serves the old page, which fits its code."""
    folder = shutil.copytree(STATIC, tmp_path / "static")
    old, before = Pages(folder), Pages(folder).answer(request("console.js")).body
    digest = old.digest
    (folder / "keys.js").rename(folder / "keyboard.js")
    (folder / "app.js").write_text((folder / "app.js").read_text().replace("./keys.js", "./keyboard.js"))
    assert (old.answer(request("console.js")).body, old.digest) == (before, digest)
    assert old.index(request(), b"").status_code == 200
    new = Pages(folder)
    assert b"keyboard.js" in new.answer(request("console.js")).body
    assert new.digest != digest
