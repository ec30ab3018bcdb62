"""New JavaScript passes Biome, and new browser code also `tsc --checkJs`."""

import shutil
from pathlib import Path

import pytest

from support.javascript import exempt_files, lint, type_errors
from support.tidy import ROOT

STATIC = "src/headworks/console/static"
EXEMPT_FILES_MAX = 63
VALID = """\
import { h } from "../parts.js";

/** @param {number} level */
export function gauge(level) {
  return h("span", {}, level.toFixed(1));
}
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A copy of the browser code and of the settings of both tools."""
    shutil.copytree(ROOT / STATIC, tmp_path / STATIC)
    for name in ("biome.json", "tsconfig.json", ".gitignore"):
        shutil.copy(ROOT / name, tmp_path)
    return tmp_path


def test_the_linter_passes() -> None:
    report = lint(ROOT)
    assert not report, f"{report}\n`make fix-js` formats the files"


def test_browser_code_type_checks() -> None:
    errors = type_errors(ROOT)
    assert not errors, "\n".join(errors)


def test_the_exempt_files_exist_and_their_list_does_not_grow() -> None:
    assert len(exempt_files(ROOT)) <= EXEMPT_FILES_MAX
    assert [file for file in exempt_files(ROOT) if not (ROOT / file).exists()] == []


def test_a_valid_file_may_import_exempt_ones(project: Path) -> None:
    (project / STATIC / "pages/gauge.js").write_text(VALID)
    assert lint(project) == "" and type_errors(project) == []


def test_violations_in_a_new_file_are_detected(project: Path) -> None:
    (project / STATIC / "pages/gauge.js").write_text(VALID.replace("toFixed(1)", "trim() == 1 ? unknown : 2"))
    (project / STATIC / "untyped.js").write_text("export const double=(value)=>2*value\n")
    (project / STATIC / "wrong_import.js").write_text('export { missing } from "./parts.js";\n')
    report, errors = lint(project), "\n".join(type_errors(project))
    assert "noDoubleEquals" in report and "noUndeclaredVariables" in report and "untyped.js format" in report
    assert "'trim' does not exist" in errors and "implicitly has an 'any' type" in errors and "'missing'" in errors
