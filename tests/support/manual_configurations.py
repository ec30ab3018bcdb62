"""Finds the configurations in the manual, the examples and the connectors, and passes them through both validators.

Most YAML blocks of the manual are fragments. Each is loaded as an overlay: of the page's own `platform.yaml` if it
belongs to an executed example, else of an empty platform, or else of `SURROUNDINGS`.
"""

import re
import shutil
import textwrap
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.config import Checks, ConfigError, load
from headworks.config.deployed_app import PlatformContext, load_app, with_content
from headworks.config.schema.platform import Application, Platform
from headworks.config.schema.stages import Stage
from headworks.errors import Refused
from headworks.model.limits import UNIT_BYTES_MAX
from headworks.model.releases.releases import Release
from headworks.model.specs import PlatformSpec
from headworks.model.state import Now, State
from headworks.nodes.certificates import authority
from headworks.system.requests import validate, validate_release
from support.docs import PAGES, ROOT, Block, blocks

NOW = Now(1_777_896_000.0, 1000.0)
CHECKS = Checks(environment={"HOME": "/home/user"})
EMPTY = "version: 2\nplatform: manual\n"
SERVICES = "services: {db: {use: postgresql}, cache: {use: valkey}, hub: {use: mosquitto}}\n"
SURROUNDINGS = f"""{EMPTY}{SERVICES}
topics: {{readings: {{}}, power: {{}}, levels: {{}}, owners: {{compact: true}}}}
reports: {{energy: {{topic: readings, hold: 5m, measures: {{kwh: {{increase: kwh}}}}}}}}
"""
FILES = {  # that fragments mention without showing them
    "ca.pem": authority("manual")["certificate"],
    "holidays.txt": "2026-12-25 Christmas Day\n",
    "roster.csv": "day,shift,crew\n2026-03-02,early,A\n",
    "stations.csv": "name,host,station,high\npump-1,10.0.0.1,box-1,3\n",
    "tariffs.csv": "code,price\nA,0.3\n",
}


class Configuration(NamedTuple):
    """The files of a directory. `choices` are lists of layers, of which the first valid one is the platform."""

    name: str
    files: dict[str, str]
    choices: tuple[tuple[str, ...], ...]
    app: str = ""  # the directory of an app that is deployed to this platform
    source: Path | None = None  # a directory to copy first

    def write(self, directory: Path) -> None:
        if self.source is not None:
            shutil.copytree(self.source, directory, dirs_exist_ok=True)
        for name, text in self.files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text, encoding="utf-8")


class Specs(NamedTuple):
    """What `hw validate` makes of a configuration."""

    platform: PlatformSpec
    app: Release | None


def read(configuration: Configuration, directory: Path) -> Specs:
    """Load a written configuration as `hw validate` does. Raises ConfigError."""
    for layers in configuration.choices:
        try:
            platform = load([directory / name for name in layers], checks=CHECKS).spec
            return Specs(platform, _release(directory / configuration.app, platform) if configuration.app else None)
        except ConfigError:
            if layers == configuration.choices[-1]:
                raise
    raise AssertionError("a configuration needs a choice of layers")


def _release(directory: Path, platform: PlatformSpec) -> Release:
    context = PlatformContext(platform, str(directory / "home"), has_nodes=True, is_offline=True)
    loaded = load_app(directory, context, CHECKS)
    return Release(loaded.settings.app, "1", "digest", with_content(loaded.spec, "1", lambda files: "digest"))


def admit(specs: Specs) -> None:
    """Decode and check the specs as the system process does. Raises Refused."""
    platform, app = msgspec.json.decode(msgspec.json.encode(specs), type=Specs)
    try:
        validate.check_config(State(), platform, NOW, UNIT_BYTES_MAX)
    except Refused as error:
        if error.code != "cgroups_unavailable":  # which depends on the machine, and follows the checks of the spec
            raise
    if app is not None:
        state = State(spec=platform)
        release = validate_release.named(state, app)
        validate_release.check_transition(state, 0, release, NOW, UNIT_BYTES_MAX, placed=False)


def in_pages() -> Iterator[Configuration]:
    for page in PAGES:
        page_blocks = blocks(page)
        for index, block in enumerate(page_blocks):
            is_workflow = "\njobs:" in block.text  # of GitHub Actions
            if block.language == "yaml" and not block.file.endswith(".hwtest.yaml") and not is_workflow:
                yield _completed(block, _files_at(index, page_blocks))


def _files_at(index: int, page_blocks: list[Block]) -> dict[str, str]:
    """The files of a page when a block takes effect, which is at the next command."""
    following = takewhile(lambda block: not block.runs, page_blocks[index + 1 :])
    files = dict(FILES)
    for block in (*page_blocks[: index + 1], *(block for block in following if block.language != "yaml")):
        if name := block.word("append"):
            files[name] += block.text
        elif block.file:
            files[block.file] = block.text
    return files


def _completed(block: Block, page_files: dict[str, str]) -> Configuration:
    name = f"{block.page.relative_to(ROOT)}:{block.line}"
    files = page_files | {"empty.yaml": EMPTY, "surroundings.yaml": SURROUNDINGS, "services.yaml": EMPTY + SERVICES}
    keys = set(re.findall(r"(?m)^(\w+):", block.text))
    text, path = block.text, block.file or block.word("append")
    is_app = "app" in keys or bool(keys & Application.model_fields.keys() - Platform.model_fields.keys())
    if is_app:
        path = path or "app.yaml"
        files[path] = text if "app" in keys else f"version: 2\napp: manual\n{text}"
        return Configuration(name, files, (("empty.yaml",), ("services.yaml",)), str(Path(path).parent))
    if path:
        return Configuration(name, files, ((path,) if path.endswith("platform.yaml") else ("platform.yaml", path),))
    if keys <= Stage.model_fields.keys() - Platform.model_fields.keys():  # some keys of a stage
        text = "example:\n  from: readings\n  to: results\n  sql: select * from records\n" + textwrap.indent(text, "  ")
    if keys.isdisjoint(Platform.model_fields):  # a stage
        text = "stages:\n" + textwrap.indent(text, "  ")
    files["block.yaml"] = text.replace("/etc/plant/ca.pem", "ca.pem")
    bases = [()] if "platform" in keys else [("empty.yaml",), ("surroundings.yaml",)]
    return Configuration(name, files, tuple((*base, "block.yaml") for base in bases))


def in_examples() -> Iterator[Configuration]:
    """Each example, alone and with each of its overlays and apps, and the example of each connector."""
    for platform in sorted(ROOT.glob("examples/*/platform.yaml")):
        source = platform.parent
        included = " ".join(re.findall(r"(?m)^include:.*", "".join(map(Path.read_text, source.glob("*.yaml")))))
        for file in sorted([*source.glob("*.yaml"), *source.glob("*/app.yaml")]):
            name, path = str(file.relative_to(ROOT)), str(file.relative_to(source))
            if file.name.endswith(".hwtest.yaml") or path in included:
                continue
            if file.name == "app.yaml":
                yield Configuration(name, {}, ((platform.name,),), file.parent.name, source)
            else:
                layers = tuple(dict.fromkeys((platform.name, path)))
                yield Configuration(name, {"empty.yaml": EMPTY}, (layers, ("empty.yaml", *layers)), source=source)
    for file in sorted(ROOT.glob("src/headworks/connectors/*/example.yaml")):
        yield Configuration(str(file.relative_to(ROOT)), {file.name: file.read_text()}, ((file.name,),))
