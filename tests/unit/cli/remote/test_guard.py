"""Every command with every role, against a reviewed table. REWRITE_STORIES=1 rewrites the table."""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest

from headworks.cli.context import CliContext
from headworks.cli.declaration import Declaration, declaration_of, declare
from headworks.cli.linux_commands import disable_linux_commands
from headworks.cli.main import hw
from headworks.cli.remote import guard
from headworks.cli.remote.address import is_local
from headworks.cli.remote.caller import RemoteCaller
from headworks.cli.remote.git_access import git_command, serve_git
from headworks.cli.remote.restricted import RestrictedContext
from headworks.client.grant import GrantHolder
from headworks.errors import Denied, NotFound, Refused, Unavailable
from headworks.home import Layout
from headworks.host.pending_changes import ended_changes
from headworks.roles import INCLUDED_ROLES

TABLE = Path(__file__).with_name("command_roles.txt")
GRANTS = [role for role in INCLUDED_ROLES if role != "deployer"]
GRANTS += [f"{role}:shop" for role in INCLUDED_ROLES if role not in ("admin", "planner")]


class Permitted(Exception):
    """Stops a command that has passed the guard."""


@pytest.fixture(autouse=True)
def nothing_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    def stop(*_: object) -> None:
        raise Permitted

    monkeypatch.setattr(guard, "_share_scratch", stop)


def outcome(home: Path, grant: str, words: list[str]) -> type[BaseException]:
    role, _, app = grant.partition(":")
    connection: Any = None
    group = guard.GuardedCommands(RemoteCaller("ann", role, app, home, home, connection))
    with pytest.raises((Permitted, Denied, Refused)) as raised:
        group.main(words, standalone_mode=False, obj=CliContext())
    return raised.type


def commands(group: click.Group = hw, *path: str) -> Iterator[tuple[str, click.Command]]:
    for name in sorted(group.list_commands(context := click.Context(group))):
        command = group.get_command(context, name)
        assert command is not None
        if not isinstance(command, click.Group) or command.invoke_without_command:
            yield " ".join((*path, name)), command
        if isinstance(command, click.Group):
            yield from commands(command, *path, name)


def sample_arguments(command: click.Command) -> Iterator[str]:
    for parameter in command.params:
        is_argument = isinstance(parameter, click.Argument)
        if parameter.required or (is_argument and parameter.name in ("name", "app")):
            yield from () if is_argument else parameter.opts[:1]
            default = "-" if isinstance(parameter.type, click.Path) else "1" if "int" in parameter.type.name else "shop"
            yield getattr(parameter.type, "choices", ["a=b" if parameter.name == "labels" else default])[0]


def test_each_role_permits_exactly_its_commands(tmp_path: Path) -> None:
    rows = []
    for name, command in commands():
        words = [*name.split(), *sample_arguments(command)]
        permitted = " ".join(grant for grant in GRANTS if outcome(tmp_path, grant, words) is Permitted)
        rows.append(f"{name:20}{'(local) ' * is_local(words)}{permitted or 'nobody'}\n")
        assert outcome(tmp_path, "future-role", words) is not Permitted
    if os.environ.get("REWRITE_STORIES"):
        TABLE.write_text("".join(rows))
    assert "".join(rows) == TABLE.read_text()


def test_declarations_name_existing_roles_and_parameters() -> None:
    for name, command in commands():
        declared = declaration_of(command)
        named = {*declared.admin_parameters, *declared.server_parameters, *declared.sent_paths}
        assert {*named, declared.package_parameter} <= {"", *(parameter.name for parameter in command.params)}, name
        assert set(declared.roles) <= INCLUDED_ROLES.keys(), name


def test_an_undeclared_command_is_refused_even_to_an_administrator() -> None:
    with pytest.raises(Refused, match="over SSH"):
        guard.authorize(click.Command("ps"), "ps", {}, "admin", "")


def test_a_declaration_applies_only_to_its_command() -> None:
    group = declare(role="viewer", recorded=None, linux_feature="clusters")(click.Group("node"))
    group.add_command(plain := click.Command("plain", callback=lambda: "ran"))
    group.add_command(linux := declare(role=None, recorded="by_api", linux_feature="volumes")(click.Command("linux")))
    assert declaration_of(linux) == Declaration((), "by_api", linux_feature="volumes")
    assert declaration_of(group).roles == ("viewer",)
    assert declaration_of(plain).roles == ()
    disable_linux_commands(group)
    assert group.main(["plain"], standalone_mode=False) == "ran"
    with pytest.raises(Refused, match="volumes"):
        group.main(["linux"], standalone_mode=False)


@pytest.mark.parametrize(
    ("grant", "line", "expected"),
    [
        ("admin", "ps --home /other", Denied),
        ("admin", "--home /other ps", Denied),
        ("admin", "backup out.tar", Refused),
        ("admin", "plugin add ./mine", Refused),
        ("admin", "plugin add mine", Permitted),
        ("admin", "self-update new.whl", Refused),
        ("admin", "upgrade headworks dist/new", Refused),
        ("admin", "metrics --listen :1", Refused),
        ("admin", "upgrade ./dist", Refused),
        ("admin", "plugin add https://example.org/mine.whl", Permitted),
        ("admin", "plugin add dist/mine", Refused),
        ("admin", "plugin add .", Refused),
        ("admin", "plugin add mine.tar.gz", Refused),
        ("admin", "test shop --deployed", Permitted),
        ("admin", "test shop", Refused),
        ("admin", "deploy shop", Permitted),
        ("admin", "topic tail logs --group g", Permitted),
        ("viewer", "topic tail readings --group g", Denied),
        ("viewer", "topic tail shared:logs", Denied),
        ("viewer", "topic tail __consumer_offsets", Denied),
        ("viewer", "topic produce t --csv /missing", Denied),
        ("operator", "topic reset g logs --to latest", Denied),
        ("operator", "upgrade", Denied),
        ("operator", "upgrade 0.4.0", Denied),
        ("operator", "rollback headworks", Denied),
        ("operator", "rollback", Permitted),
        ("deployer:shop", "deploy . --app blog", Denied),
        ("deployer:shop", "logs web blog/web", Denied),
        ("deployer:shop", "logs shop/../blog/web", Denied),
        ("deployer:shop", "logs --app blog", Denied),
        ("deployer:shop", "status", Denied),
        ("deployer:shop", "why main/db", Denied),
    ],
)
def test_arguments_are_checked_against_the_grant(
    tmp_path: Path, grant: str, line: str, expected: type[Exception]
) -> None:
    assert outcome(tmp_path, grant, line.split()) is expected


def test_logs_without_names_are_narrowed_to_the_app() -> None:
    values = {"names": (), "app": None}
    guard.authorize(dict(commands())["logs"], "logs", values, "viewer", "shop")
    assert values["app"] == "shop"


def test_an_apps_grant_gets_no_fallback_from_the_boot_process(tmp_path: Path) -> None:
    with pytest.raises(Unavailable):
        RestrictedContext(tmp_path, "shop").show({"stale": "down"}, lambda *_: ())


def test_git_reaches_only_the_own_repository(tmp_path: Path) -> None:
    own, other = tmp_path / "modules/shop/git", tmp_path / "modules/blog/git"
    for repository in (own, other):
        repository.mkdir(parents=True)
    for name in ("shop", "/shop.git", own):
        assert git_command(tmp_path, "deployer", "shop", f"git-receive-pack '{name}'")[1:] == ["receive-pack", str(own)]
    pushes = [f"git-receive-pack '{name}'" for name in ("blog", other, "shop/../blog")]
    for requested in ("", "id", "git-receive-pack 'shop'; id", "git-upload-archive 'shop'", *pushes):
        with pytest.raises(Denied):
            git_command(tmp_path, "deployer", "shop", requested)
    with pytest.raises(Denied):
        git_command(tmp_path, "operator", "shop", "git-upload-pack 'shop'")
    with pytest.raises(NotFound):
        git_command(tmp_path, "admin", "", "git-upload-pack 'shop/../blog'")


def test_refused_changes_are_recorded_with_their_subject_and_app(tmp_path: Path) -> None:
    (tmp_path / Layout.PENDING_CHANGES).mkdir(parents=True)
    for line in ("topic tail logs", "topic empty raw", "stop web"):
        outcome(tmp_path, "deployer:shop", line.split())
    for program in ("git-upload-pack", "git-receive-pack"):
        with pytest.raises(Denied):
            serve_git(tmp_path, "", GrantHolder("ann", "deployer", "shop"), f"{program} 'blog'")
    records = [json.loads(content) for _, content in ended_changes(tmp_path)]
    assert [(record["action"], *record["subjects"], record["app"]) for record in records] == [
        ("topic empty", "raw", "shop"),
        ("stop", "web", "shop"),
        ("git push", "blog", "shop"),
    ]
