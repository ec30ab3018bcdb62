"""`hw up` on a stopped platform marks the settings that delete records."""

import json
from pathlib import Path

import pytest

from headworks.cli.commands.up import review_while_stopped
from headworks.cli.context import CliContext
from headworks.config import load
from headworks.home import Layout
from headworks.operations.consent import Consent
from headworks.streams.client.topics import configs_of

UNCHANGED = ("", "retention: 7d", "retention: 1h", "retention: forever", "compact: true", "retention: {size: 1GB}")


@pytest.mark.parametrize(
    ("old", "new", "is_marked"),
    [
        ("retention: 30d", "", True),
        ("retention: 1d", "retention: 30d", False),
        *((same, same, False) for same in UNCHANGED),
    ],
)
def test_only_a_shorter_retention_is_marked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], old: str, new: str, is_marked: bool
) -> None:
    (tmp_path / "platform.yaml").write_text(f"platform: p\ntopics: {{former: {{{old}}}, orders: {{{new}}}}}")
    spec = load(tmp_path).spec
    metadata = tmp_path / Layout.TOPIC_SETTINGS / "orders.json"
    metadata.parent.mkdir()
    metadata.write_text(json.dumps({"configs": configs_of(spec.topics["former"], embedded=True)}))
    cli = CliContext()
    cli.home_given = str(tmp_path)
    review_while_stopped(cli, spec, Consent())
    assert ("AT RISK" in capsys.readouterr().err) == is_marked
