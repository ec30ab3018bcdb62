"""`hw restore`: recreates a platform from an archive or a recovery kit.

Read next: `operations/backup/restoring.py`, `operations/backup/config_placement.py`, `operations/offsite/fetching.py`.
"""

import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
import msgspec

from headworks.cli.commands.backup import SECRETS_NOTICE, content, exact_time, print_gaps, show_backups
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display
from headworks.client import Answer, new_config
from headworks.client.boot import pid_of
from headworks.client.find_home import SERVICE, command, home_named, home_of, not_running, platforms_folder
from headworks.config import Checks, load
from headworks.config.recipes.provisioning import provision
from headworks.errors import Error, NotFound, Refused
from headworks.exit_codes import Exit
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.accounts import acting_as, login_name, user_of
from headworks.host.data_directories import LOST_AND_FOUND
from headworks.host.offsite_status import BackupStatus, KitStatus, write_status
from headworks.migrations.console_credentials import grants_after_import
from headworks.model.limits import NAME
from headworks.model.offsite import offsite_settings
from headworks.names import short
from headworks.native import IS_WINDOWS
from headworks.native.accounts import effective_uid
from headworks.operations.applied_files import note_files
from headworks.operations.backup import extraction, new_machine, replacement, restoring
from headworks.operations.backup.config_placement import ConfigPlacement, can_create
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.report import Report
from headworks.operations.backup.selection import TOPS
from headworks.operations.backup.servers import libc_version
from headworks.operations.backup.target_placement import TargetPlacement
from headworks.operations.backup.writing import stored_state
from headworks.operations.offsite import fetching
from headworks.operations.offsite.catalog import SHORT_ID_CHARS, Catalog, Cut
from headworks.operations.offsite.drill import scratch_home
from headworks.operations.offsite.keys import is_outdated, key_in, store_key
from headworks.operations.offsite.kit import Kit, keep_attachments, read_kit, restic_for
from headworks.operations.offsite.restic import Restic
from headworks.operations.services.downloads import reinstall_extras, reinstall_nginx
from headworks.operations.times import clock, instant, last_moment
lazy from headworks.operations.topics.restored_topic import import_topic

WHOLE_HOME_OPTIONS = ("list", "dumps", "into", "replace")
HW = (sys.executable, "-P", "-c", "from headworks.cli.entry_point import run; run()")
TARGETS_MISSING = (
    "the targets named above are not in place; move them there, or restore with `--into DIRECTORY --replace`"
)
CLUSTER_STEPS = (
    "this server was not started; if it had members of a hosted store or of replicated services, start it only if the "
    "cluster is lost, and then run `hw store recover` and `hw service recover NAME`"
)


@declare(role=None, recorded="by_command")
@click.command()
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option("--at", metavar="WHEN", help="With a kit: the last backup up to this time, such as `09:40`, or an ID.")
@click.option("--list", is_flag=True, help="With a kit: list the backups, and restore nothing.")
@click.option("--from", "node", metavar="NODE", help="With the kit of a cluster: the node whose backup to use.")
@click.option(
    "--into",
    metavar="DIRECTORY",
    type=click.Path(path_type=Path, file_okay=False),
    help="Put platform.yaml and the files beside it into this directory, and run the platform from there.",
)
@click.option("--replace", is_flag=True, help="If the home exists, stop its platform and move its content aside.")
@click.option("--no-start", is_flag=True, help="With a kit: do not start the platform.")
@click.option("--only", metavar="KIND:NAME", help=f"Restore one thing into the existing platform: {extraction.FORMS}.")
@click.option("--as", "new_name", metavar="NAME", help="With --only: the name of the restored copy.")
@click.option("--dumps", is_flag=True, help="Load the servers' fallback dumps instead of their snapshots.")
@output_options
@click.pass_obj
def restore(cli: CliContext, /, file: Path, **options: Any) -> None:
    """Restore a platform from a backup file or a recovery kit.

    Restores into the original home directory, or the one given by --home, which must be empty unless you use --replace.
    Nothing is left behind if the backup is damaged. The targets of stages return to their paths; one that exists is
    kept, or set aside with --replace.

    With a kit from `hw backup --kit`, the command downloads the latest off-site backup, puts the configuration files
    back, starts the platform and waits until it is ready. After restoring a backup file, run `hw up`.
    """
    kit = read_kit(file)
    if kit is None and (options["at"] or options["list"] or options["node"]):
        raise Refused(f"cannot use --at, --from or --list: {file} is not a recovery kit", hint="see `hw backup --kit`")
    if options["only"] is not None or options["new_name"] is not None:
        _restore_one(cli, file, kit and kit.of_node(options["node"]), options)
        return
    if options["into"] is not None:
        options["into"] = Path(os.path.abspath(options["into"]))
        if not can_create(options["into"]):
            raise Refused(f"cannot write to {options['into']}", hint="choose another directory for --into")
    if kit is not None:
        _restore_from_kit(cli, kit, options)
        return
    home = _home_for(cli, restoring.description_of(file))
    if options["replace"]:
        restoring.verify(file)
    owner = _make_room(cli, home, options)
    response = restoring.restore(file, home)
    _hand_over(home, owner)
    cli.record.begin(home)
    has_other_programs = _finish(cli, home, response, lambda name: None, options)
    placement = ConfigPlacement(home, msgspec.convert(response, Report), options["into"])
    if options["into"] is not None or placement.is_missing_from_home:
        placement.put_back(cli.message, replaces=False)
    has_targets = _put_back_targets(cli, home, response, placement, options)
    cli.message(SECRETS_NOTICE)
    is_configured = not _print_missing_config(cli, placement)
    _print_next_step(cli, home, response, _start_arguments(cli, home, placement, is_configured, has_other_programs))
    if not has_targets:
        cli.message(f"do not start the platform yet: {TARGETS_MISSING}", "red")
        raise click.exceptions.Exit(Exit.UNMET)


def _restore_from_kit(cli: CliContext, kit: Kit, options: dict[str, Any]) -> None:
    node_kit = kit.of_node(options["node"])
    progress, explicit_home = Progress(cli.message), cli.home_given or os.environ.get("HEADWORKS_HOME")
    if explicit_home and not options["list"] and not options["replace"]:
        restoring.check_empty(home_named(explicit_home))
    with restic_for(node_kit, cli.message) as restic:
        catalog = fetching.catalog_of(restic)
        if options["list"]:
            show_backups(cli, catalog)
            return
        cut = _select_backup(catalog, options["at"])
        with fetching.downloaded(restic, cut, progress) as archive:
            description = restoring.description_of(archive)
            home = _home_for(cli, description)
            _warn_of_directory(cli, description, options)
            if not options["replace"]:
                restoring.check_empty(home)
            fetching.check_space(cut, next(path for path in (home, *home.absolute().parents) if path.is_dir()))
            owner = _make_room(cli, home, options)
            response = fetching.restore_cut(restic, archive, home, progress) | {"file": "", "snapshot": cut.id}
        _hand_over(home, owner)
        cli.record.begin(home)
        _continue_backups(cli, home, (kit, node_kit), restic, catalog)
        has_other_programs = _finish(
            cli, home, response, lambda name: fetching.fetch_fallback(restic, home, name, progress), options
        )
    is_same_home = response["home"] == str(home.absolute())
    has_original = not is_same_home and pid_of(Path(response["home"]), "boot") is not None
    placement, is_placed = ConfigPlacement(home, msgspec.convert(response, Report), options["into"]), True
    if placement.is_moved or not has_original:  # existing files may belong to another platform
        is_placed = placement.put_back(cli.message, replaces=is_same_home and not placement.is_moved)
    has_targets = _put_back_targets(cli, home, response, placement, options)
    is_configured = not _print_missing_config(cli, placement) and is_placed
    start = _start_arguments(cli, home, placement, is_configured, has_other_programs)
    obstacles = {
        f"its original runs in {response['home']}; stop it before you start this copy": has_original,
        "its configuration files are not in place; put them back, or restore again with `--into DIRECTORY "
        "--replace`": not is_configured,
        TARGETS_MISSING: not has_targets,
        "the dumps named above are older than the rest": bool(response["fallbacks"]),
        "the backup is incomplete": response["complete"] is False,
    }
    is_manual = options["no_start"] or len(kit.nodes) > 1
    if len(kit.nodes) > 1:
        cli.message(CLUSTER_STEPS, "yellow")
    if is_manual or any(obstacles.values()):
        _print_next_step(cli, home, response, start)
        if is_manual and has_targets:
            return
        cli.message(f"the platform was not started, because {next(filter(obstacles.get, obstacles))}", "red")
        raise click.exceptions.Exit(Exit.UNMET)
    _run_hw(home, "up", *start, "--wait", "--timeout", "1h")
    cli.message(f"if this platform replaces its original, take over its backups with `{command(home)} backup --force`")


def _put_back_targets(
    cli: CliContext, home: Path, response: Answer, placement: ConfigPlacement, options: dict[str, Any]
) -> bool:
    """Returns whether all could be written. A copy never replaces the targets of an original that still exists."""
    original = Path(response["home"])
    has_original = os.path.isdir(original / Layout.RUNTIME) and not original.samefile(home)
    targets = TargetPlacement(home, str(original), placement.folder, cli.message)
    return targets.put_back(msgspec.convert(response, Report).targets, replaces=options["replace"] and not has_original)


def _run_hw(home: Path, *arguments: str) -> None:
    """In another process, root can switch to the platform's user."""
    sys.stdout.flush()
    if status := subprocess.run([*HW, "--home", str(home), *arguments], stdout=sys.stderr, check=False).returncode:
        raise click.exceptions.Exit(status)


def _warn_of_directory(cli: CliContext, description: Answer, options: dict[str, Any]) -> None:
    """Warn before the download if the platform cannot be started afterwards."""
    directory = description.get("directory")
    if not directory or options["into"] or options["no_start"] or os.path.isdir(directory):
        return
    if not can_create(Path(directory)):
        remedy = "to start the platform elsewhere, restore with `--into DIRECTORY`"
        cli.message(f"warning: cannot create {directory}, the directory of platform.yaml; {remedy}", "yellow")


def _make_room(cli: CliContext, home: Path, options: dict[str, Any]) -> replacement.Owner | None:
    """Returns the user for whom root restores the home, if it was prepared for one."""
    owner = replacement.intended_owner(home)
    if options["replace"] and home.is_dir():
        if (home / Layout.RUNTIME).is_dir():
            _run_hw(home, "down", "--force")
        elif (names := set(os.listdir(home)) - {LOST_AND_FOUND, *restoring.KEPT_IN_PLACE}) and names.isdisjoint(TOPS):
            raise Refused(f"cannot replace {home}: it is not the home of a platform", hint="nothing was changed")
        if (aside := replacement.set_aside(home)) is not None:
            cli.message(f"moved the previous content of {home} to {aside}; delete it when you no longer need it")
        if (home / Layout.REMOTE_CONFIG).exists():
            cli.message(f"kept {home / Layout.REMOTE_CONFIG} in place")
    return owner


def _hand_over(home: Path, owner: replacement.Owner | None) -> None:
    """The platform's user may have another ID on this machine."""
    if owner is not None and (old_uid := home.stat().st_uid) != owner[0]:
        replacement.change_owner(home, old_uid, owner)


def _continue_backups(cli: CliContext, home: Path, kits: tuple[Kit, Kit], restic: Restic, catalog: Catalog) -> None:
    """Give the home what its own backups need. `kits` are those of the platform and of the node."""
    kit, node_kit = kits
    write_status(home, KitStatus(kit.digest))
    write_status(home, BackupStatus(node_kit.repository_digest, inherited=catalog.writers))
    keep_attachments(home, kit)
    if (owner := replacement.intended_owner(home)) is not None:
        replacement.change_owner(home / Layout.OFFSITE, 0, owner)
    with acting_as(user_of(home) if owner is not None else None):
        settings = offsite_settings(stored_state(home).spec)
        restored_key = key_in(home, settings)
    if settings is not None and restored_key is not None and is_outdated(restored_key, restic):
        with acting_as(user_of(home) if owner is not None else None):
            store_key(home, settings, restic.key)
        cli.message("the backup has an earlier key of the repository, so the platform now uses that of the kit")


def _start_arguments(
    cli: CliContext, home: Path, placement: ConfigPlacement, is_configured: bool, has_other_programs: bool
) -> list[str]:
    """The arguments that `hw up` needs. A platform that has moved starts in its new directory even without them."""
    arguments = [word for layer in placement.layers for word in ("-f", layer)][1:]  # the first is PATH
    if not placement.is_moved:
        return arguments if has_other_programs else []
    if is_configured and home.stat().st_uid == effective_uid():
        try:
            _stage_config(home, placement.layers)
        except Error as error:
            cli.message(f"warning: cannot apply the configuration in {placement.folder}: {error.message}", "yellow")
    return [*arguments, "--move"]


def _stage_config(home: Path, layers: list[str]) -> None:
    loaded = load(layers, checks=Checks.here(home))
    provision(home, loaded.provisioning)
    config = msgspec.json.encode(new_config(loaded.spec, login_name()))
    files.replace(home / Layout.NEXT_CONFIG, config, durable=True)
    note_files(home, loaded)


def _restore_one(cli: CliContext, file: Path, kit: Kit | None, options: dict[str, Any]) -> None:
    if not (options["only"] and options["new_name"]) or any(options[name] for name in WHOLE_HOME_OPTIONS):
        raise click.UsageError("--only and --as require each other, and take no option but --at and --from")
    subject, new_name = extraction.Subject.parse(options["only"], options["new_name"]), options["new_name"]
    home, progress = cli.home.absolute(), Progress(cli.message)
    if not (home / Layout.RUNTIME).is_dir():
        raise not_running(home)
    extraction.check_unused(home, subject, new_name)
    with scratch_home(home, home / Layout.OFFSITE, progress) as copy:
        if kit is None:
            restored = restoring.restore(file, copy, wanted=subject.needs)
        else:
            with restic_for(kit, cli.message) as restic:
                cut = _select_backup(fetching.catalog_of(restic), options["at"])
                with fetching.downloaded(restic, cut, progress) as archive:
                    restored = fetching.restore_cut(restic, archive, copy, progress, subject.needs)
        is_complete = subject.check(msgspec.convert(restored, Report))
        if subject.kind == "topic":
            note = import_topic(cli.message, cli.client(), copy, subject.name, new_name)
        else:
            steps = {"service": extraction.place_service, "volume": extraction.place_volume}
            note = steps.get(subject.kind, extraction.import_database)(home, copy, subject, new_name)
    at = next((restored["saved_at"][path] for path in subject.paths if path in restored["saved_at"]), restored["at"])
    response = {"schema": "hw.restored/1", "only": options["only"], "name": new_name, "at": at, "complete": is_complete}
    line = f"restored {options['only']} of {exact_time(at)} as {new_name}"
    cli.show(response, lambda data, display: [line], lambda data: [new_name])
    cli.message(note)
    if not is_complete:
        print_gaps(cli, restored)
        cli.message("this part of the backup was incomplete", "red")
        raise click.exceptions.Exit(Exit.UNMET)


def _select_backup(catalog: Catalog, at: str | None) -> Cut:
    damaged = catalog.damaged
    history = [cut for cut in catalog.history if cut.id not in damaged] or catalog.history
    latest, complete = catalog.history[0], next((cut for cut in history if cut.complete), None)
    if at is None:
        if complete is not None and complete != latest:
            state = "damaged" if latest.id in damaged else "incomplete"
            hint = f"use `--at {complete.id}` for the complete one of {exact_time(complete.at)}, or `--at {latest.id}`"
            raise Refused(f"the latest backup, of {exact_time(latest.at)}, is {state}", hint=hint)
        return latest
    if by_id := [cut for cut in catalog.cuts if cut.id == at[:SHORT_ID_CHARS]]:
        return by_id[0]
    until = int(last_moment(at, time.time())) + 1  # times are listed in whole seconds
    if instant(at, time.time()) > max(time.time(), latest.at) + 60:
        hint = "add the date, or write `yesterday 09:40`; omit --at for the latest backup"
        raise Refused(f"cannot restore to {exact_time(until - 1)}: that is in the future", hint=hint)
    if earlier := [cut for cut in history if cut.at < until]:
        return max(earlier, key=lambda cut: cut.at)
    oldest = exact_time(min(cut.at for cut in history))
    raise NotFound(f"there is no backup as old as {exact_time(until - 1)}", hint=f"the oldest is of {oldest}")


def _finish(
    cli: CliContext, home: Path, response: Answer, fetch: Callable[[str], None], options: dict[str, Any]
) -> bool:
    """Adapt the home to this machine, and print the result. Returns whether any service has other programs now."""
    report, changed = msgspec.convert(response, Report), {}
    if home.stat().st_uid == effective_uid():  # otherwise `hw up` installs them as the owner
        reinstall_nginx(cli.message, home)
        reinstall_extras(cli.message, home)
        changed = new_machine.find_programs(home, report, cli.message)
    fallbacks = new_machine.choose_fallbacks(home, report, changed, always=options["dumps"])
    new_machine.use_fallbacks(home, report, fallbacks, fetch)
    response["fallbacks"] = [fallback.base.unit for fallback in fallbacks]
    response["dumps"] = [*response["dumps"], *response["fallbacks"]]
    response["snapshots"] = [unit for unit in response["snapshots"] if unit not in response["fallbacks"]]
    cli.show(response, restored_lines, lambda data: [data["restored"]])
    print_gaps(cli, response)
    for base, reason in fallbacks:
        dumped = exact_time(base.dump_at or 0)
        cli.message(f"{short(base.unit)} is restored as of {dumped}, from its dump, because {reason}", "yellow")
    for base in report.bases:
        if base.unit in response["snapshots"] and base.libc != libc_version():
            text = f"{short(base.unit)} was saved with {base.libc}, and this machine has {libc_version()}"
            cli.message(f"warning: {text}; rebuild indexes that use a locale's collation", "yellow")
    if response["dumps"]:
        cli.message(f"dumps are loaded when their services start: {', '.join(map(short, response['dumps']))}")
    _report_suspended_grants(cli, home)
    if response["home"] != str(home.absolute()):
        cli.message("this copy uses the same external databases, devices and alert destinations as its original")
    return bool(changed)


def _report_suspended_grants(cli: CliContext, home: Path) -> None:
    with suppress(OSError, msgspec.DecodeError):  # the platform reports an unreadable file
        if grants_after_import(home, time.time()).suspended:  # the first start writes it, as the platform's user
            steps = f"check `{command(home)} access ls`, remove obsolete ones, and run `{command(home)} access resume`"
            cli.message(f"the restored access grants are suspended; {steps}", "yellow")


def _print_next_step(cli: CliContext, home: Path, response: Answer, start: list[str]) -> None:
    cli.message(f"run `{command(home)} {shlex.join(['up', *start, '-d'])}` to start the platform")
    if response["complete"] is False:
        cli.message("the backup was incomplete; check the data listed above before you start the platform", "red")
        raise click.exceptions.Exit(Exit.UNMET)


def _copy_command(source: str, target: str) -> str:
    """A command that copies a tree without overwriting files."""
    if IS_WINDOWS:
        return f'robocopy "{source}" "{target}" /E /XC /XN /XO'
    return f"mkdir -p {shlex.quote(target)} && cp -rn {shlex.quote(source)}/. {shlex.quote(target)}"


def _print_missing_config(cli: CliContext, placement: ConfigPlacement) -> bool:
    """Returns whether any configuration file is missing or differs."""
    differing, directories = list(placement.differing()), set()
    for copy, path in differing:
        if not os.path.exists(path):
            directory = placement.folder if Path(path).is_relative_to(placement.folder) else os.path.dirname(path)
            directories.add((copy.removesuffix(path.removeprefix(directory)), directory))
    if directories:
        cli.message("configuration files are missing on this machine; units need them, so copy them back:", "yellow")
    for source, target in sorted(directories):
        cli.message(f"  `{_copy_command(source, target)}`", "yellow")
    for copy, path in differing:
        if os.path.exists(path):
            cli.message(
                f"{path} differs from the backup; to restore it, run `{shlex.join(['cp', copy, path])}`", "yellow"
            )
    return bool(differing)


def _home_for(cli: CliContext, description: Answer) -> Path:
    """The home that the user specified, that of this server, or this user's home with the name of the original."""
    if word := cli.home_given or os.environ.get("HEADWORKS_HOME"):
        return home_named(word)
    old = Path(description["home"])
    if old == SERVICE and effective_uid() == 0 and SERVICE.is_dir():
        return SERVICE
    name = old.name if old.parent.name == platforms_folder().name else description["platform"]
    if not NAME.fullmatch(name):
        raise Refused("cannot choose a home directory: the backup has no valid platform name", hint="use --home NAME")
    return home_of(name)


def restored_lines(response: Answer, display: Display) -> list[str]:
    """A summary of the restored `hw.backup/1`."""
    at = clock(response["at"], now=display.now)
    return [f"restored {response['platform']} as of {at} to {response['restored']}: {content(response)}"]
