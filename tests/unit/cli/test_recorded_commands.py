"""No command or endpoint can change the platform without an entry in the change history."""

import json
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from headworks.cli.declaration import UNDECLARED, declaration_of
from headworks.cli.main import hw
from headworks.cli.recorded_commands import CommandRecord, command_name, is_recorded_here
from headworks.errors import Refused, Unavailable
from headworks.home import Layout
from headworks.host.pending_changes import ended_changes
from headworks.system.api.application import ENDPOINTS
from headworks.system.api.events.recorded_endpoints import DESCRIPTIONS, NOT_RECORDED
from headworks.system.api.events.recording import is_recorded


def contexts(parent: click.Context) -> Iterator[click.Context]:
    group = parent.command
    if not isinstance(group, click.Group) or group.invoke_without_command:
        yield parent
    if isinstance(group, click.Group):
        for command in filter(None, (group.get_command(parent, name) for name in group.list_commands(parent))):
            yield from contexts(click.Context(command, parent))


def test_every_command_has_a_declaration() -> None:
    undeclared = [item for item in contexts(click.Context(hw)) if declaration_of(item.command) is UNDECLARED]
    assert list(map(command_name, undeclared)) == []


def test_a_command_records_itself_unless_it_declares_otherwise() -> None:
    declarations = {command_name(item): declaration_of(item.command) for item in contexts(click.Context(hw))}
    assert [name for name in ("ps", "stop", "down") if is_recorded_here(name, declarations[name], {})] == ["down"]
    assert is_recorded_here("future", declaration_of(click.Command("future")), {})


def test_every_user_endpoint_has_a_description_that_names_its_fields() -> None:
    by_name = {f"{declared.method} {declared.path}": declared for declared in ENDPOINTS}
    assert {*DESCRIPTIONS, *NOT_RECORDED} <= by_name.keys()
    for name, declared in by_name.items():
        if is_recorded(declared) and not (declared.nodes or declared.edges or declared.guests):
            fields = {"*", *declared.query, *getattr(declared.body, "__struct_fields__", ())}
            assert {*DESCRIPTIONS[name].subjects.split(), *DESCRIPTIONS[name].details.split()} <= fields


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        (Refused("no"), "refused"),
        (Unavailable("no"), "failed"),
        (OSError(), "failed"),
        (click.exceptions.Exit(3), "failed"),
        (click.exceptions.Exit(0), "done"),
        (click.exceptions.Exit(124), "interrupted"),
        (KeyboardInterrupt(), "interrupted"),
    ],
)
def test_the_recorded_outcome_matches_the_command_exit(error: BaseException, outcome: str, tmp_path: Path) -> None:
    (tmp_path / Layout.SYSTEM_FOLDER).mkdir(parents=True)
    record, context = CommandRecord(), click.Context(click.Command("future"), click.Context(hw))
    context.params = {"name": "t", "password": "zqx", "package": "https://u:zqx@host/p.whl"}

    def run() -> None:
        with record.recording(), context:
            record.begin(tmp_path)
            assert not ended_changes(tmp_path)
            raise error

    with pytest.raises(type(error)):
        run()
    ((_, content),) = ended_changes(tmp_path)
    assert json.loads(content)["outcome"] == outcome and b"zqx" not in content
