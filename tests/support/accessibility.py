"""axe-core, which finds accessibility defects in web pages, such as low contrast and unlabelled controls.

page.add_init_script(path=axe_core())        # before the page is loaded; the console serves nothing of it
assert barriers(page) == []
"""

from pathlib import Path

import pytest
from playwright.sync_api import Page

from support.foreign_clients import fetch_node_package

PACKAGE = "axe-core@4.14.2"
FIND = """async () => {
  const runOnly = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa"];
  const found = await axe.run(document, { runOnly, resultTypes: ["violations"] });
  return found.violations.flatMap(({ id, help, nodes }) => nodes.slice(0, 5).map(({ target, any, all, none }) =>
    `${id}: ${help}: ${target.join(" ")} (${[...any, ...all, ...none].map((one) => one.message).join("; ")})`));
}"""


def axe_core() -> Path:
    """The path of the axe-core script. Skips the test if it cannot be fetched."""
    folder = fetch_node_package(PACKAGE)
    if folder is None:
        pytest.skip("needs npm and a registry")
    return folder / "node_modules/axe-core/axe.min.js"


def barriers(page: Page) -> list[str]:
    """The automatically detectable violations of WCAG 2.1, level AA."""
    return list(page.evaluate(FIND))
