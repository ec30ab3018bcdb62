"""Expands `backup:` into a task that uses the recipe `restic`, so that restic is installed and pinned like a server."""

import os
from pathlib import Path

from pydantic import ValidationError

from headworks.config.building.credentials import LITERAL_PASSWORD
from headworks.config.inline_secrets import has_literal_password, mask_value
from headworks.config.reading.variables import VariableError
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, plain
from headworks.config.schema.backup import Backup
from headworks.config.schema.validate import ValidationContext
from headworks.errors import Refused
from headworks.foundation.plaintext import admit_plaintext, split_opt_out
from headworks.foundation.redact import MARK
from headworks.model.offsite import RECIPE, TASK

EVERY_S_MIN = 10.0
DRILL_CHECK_S = 3600.0  # the drill task runs this often, and does nothing unless a drill is due


def with_backup_task(tree: MappingNode, context: ValidationContext, home: str | None) -> MappingNode:
    """The platform's tree with the task, unless `backup:` is invalid."""
    section, location = tree.get("backup"), tree.keys["backup"]
    if not isinstance(section, MappingNode):
        return tree
    try:
        settings = Backup.model_validate(plain(section), context=context.scope)
    except ValidationError:
        return tree  # reported with the other top-level keys
    if problem := _problem(tree, section, settings) or _credentials_problem(settings, context):
        key, message, hint = problem
        context.report.add(section.entries[key].location if key else location, message, hint)
        return tree

    def mapping(entries: dict[str, Node], base: Node | None = None) -> MappingNode:
        base = base if isinstance(base, MappingNode) else MappingNode(location)
        return MappingNode(base.location, base.entries | entries, base.keys | dict.fromkeys(entries, location))

    def scalar(value: str) -> ScalarNode:
        return ScalarNode(location, value, value)

    directory, to = context.report.directory_of(location.file), str(settings.to)
    is_directory = ":" not in to and not to.startswith("$")
    path = os.path.normpath(os.path.join(directory, os.path.expanduser(to)))
    if is_directory and home is not None and Path(path).resolve().is_relative_to(Path(home).resolve()):
        hint = "choose another disk or a remote store"
        context.report.add(section.entries["to"].location, "the repository is inside the home", hint)
    drill_directory = os.path.join(directory, os.path.expanduser(settings.drill_directory))
    variables = {
        "every": f"{settings.every:.0f}",
        "keep_for": f"{settings.keep_for:.0f}",
        "exclude": "\n".join(settings.exclude),
        "drills": str(settings.drill_every > 0).lower(),
        "drill_every": f"{settings.drill_every:.0f}",
        "drill_directory": settings.drill_directory and drill_directory,
    }
    if settings.drill_every:
        variables["drill_check"] = f"{min(settings.drill_every, DRILL_CHECK_S):.0f}"
    repository = scalar(path) if is_directory and not to.startswith("/") else section.entries["to"]
    if isinstance(repository, ScalarNode):
        address, _ = split_opt_out(repository.text)
        repository = ScalarNode(repository.location, address, address) if address != repository.text else repository
    later = {name: scalar(value) for name, value in _later_settings(settings).items()}
    task: dict[str, Node] = {
        "use": scalar(RECIPE),
        "vars": mapping({name: scalar(value) for name, value in variables.items()}),
        "env": mapping({"RESTIC_REPOSITORY": repository, **later}, section.get("env")),
    }
    return mapping({"tasks": mapping({TASK: mapping(task)}, tree.get("tasks"))}, tree)


def _later_settings(settings: Backup) -> dict[str, str]:
    """These bypass the recipe, whose pinned copy may be older. Defaults are omitted, to keep the task's digest."""
    env = {"BACKUP_APPEND_ONLY": "true"} if settings.append_only else {}
    if settings.verify_per_day is not None:
        env["BACKUP_VERIFY"] = str(settings.verify_per_day)
    return env


def _credentials_problem(settings: Backup, context: ValidationContext) -> tuple[str, str, str] | None:
    """Only a REST server receives a password. Requests to S3 are signed, and restic encrypts the data itself."""
    try:
        repository = context.scope.resolve(str(settings.to), "")
    except VariableError:
        return None  # reported with the task
    if has_literal_password(repository):
        return "to", *LITERAL_PASSWORD
    if any(mask_value(name, str(value)) == MARK for name, value in settings.env.items()):
        return "env", *LITERAL_PASSWORD
    if repository.startswith("rest:http://"):
        try:
            admit_plaintext(repository, "use rest:https://", has_login="RESTIC_REST_PASSWORD" in settings.env)
        except Refused as error:
            return "to", error.message, error.hint
    return None


def _problem(tree: MappingNode, section: MappingNode, settings: Backup) -> tuple[str, str, str] | None:
    """The offending key, a message and a hint."""
    if not settings.to:
        return "", "`backup` has no repository", "add `to:`, such as `s3:https://store.example.com/plant`"
    if settings.to.startswith(("s3://", "http://", "https://")):
        return "to", "this is not a restic repository", "write `s3:https://HOST/BUCKET` or `rest:https://HOST/`"
    for key, value in (("every", settings.every), ("drill_every", settings.drill_every or EVERY_S_MIN)):
        if value < EVERY_S_MIN:
            return key, "the interval is too short", f"the minimum is {EVERY_S_MIN:g}s"
    if settings.keep_for < settings.every:
        key = "keep_for" if "keep_for" in section.entries else "every"
        return key, "`keep_for` is shorter than `every`", "for example `every: 1m` and `keep_for: 30d`"
    for units in map(tree.get, ("services", "tasks", "stages")):
        if isinstance(units, MappingNode) and TASK in units.entries:
            return "", f"`backup:` needs the unit name `{TASK}`", "rename or remove that unit"
    return None
