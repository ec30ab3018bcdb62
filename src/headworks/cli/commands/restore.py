"""`hw restore`: recreates a platform from an archive or a recovery kit.

Read next: `operations/backup/restoring.py` and `operations/machine/new_machine.py`, `operations/offsite/fetching.py`.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import msgspec

from headworks.cli.commands.backup import content, exact_time, print_gaps, show_backups
from headworks.cli.context import CliContext
from headworks.cli.options import output_options
from headworks.cli.text import Display
from headworks.client import Answer
from headworks.client.boot import pid_of
from headworks.client.find_home import command, home_named, home_of, not_running, platforms_folder
from headworks.config.reading.applied_from import applied_from
from headworks.errors import NotFound, Refused
from headworks.exit_codes import Exit
from headworks.home import Layout
from headworks.host.offsite_status import BackupStatus, KitStatus, write_status
from headworks.model.limits import NAME
from headworks.names import short
from headworks.operations.backup import extraction, new_machine, restoring
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.report import Report
from headworks.operations.backup.servers import libc_version
from headworks.operations.offsite import fetching
from headworks.operations.offsite.catalog import SHORT_ID_CHARS, Catalog, Cut
from headworks.operations.offsite.drill import scratch_home
from headworks.operations.offsite.kit import Kit, read_kit, restic_for
from headworks.operations.services.downloads import reinstall_nginx
from headworks.operations.times import clock, instant, last_moment

CLUSTER_STEPS = (
    "this server was not started; if it had members of a hosted store or of replicated services, start it only if the "
    "cluster is lost, and then run `hw store recover` and `hw service recover NAME`"
)


@click.command()
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option("--at", metavar="WHEN", help="With a kit: the last backup up to this time, such as `09:40`, or an ID.")
@click.option("--list", is_flag=True, help="With a kit: list the backups, and restore nothing.")
@click.option("--from", "node", metavar="NODE", help="With the kit of a cluster: the node whose backup to use.")
@click.option("--no-start", is_flag=True, help="With a kit: do not start the platform.")
@click.option("--only", metavar="KIND:NAME", help=f"Restore one thing into the existing platform: {extraction.FORMS}.")
@click.option("--as", "new_name", metavar="NAME", help="With --only: the name of the restored copy.")
@click.option("--dumps", is_flag=True, help="Load the servers' fallback dumps instead of their snapshots.")
@output_options
@click.pass_obj
def restore(cli: CliContext, /, file: Path, **options: Any) -> None:
    """Restore a platform from an archive or a recovery kit.

    Restores into the original home directory, or the one given by --home, which must be empty. Nothing is left behind
    if the backup is damaged.

    With a kit from `hw backup --kit`, the command downloads the latest off-site backup, puts the configuration files
    back, starts the platform and waits until it is ready. After restoring an archive, run `hw up`.
    """
    kit = read_kit(file)
    if kit is None and (options["at"] or options["list"] or options["node"]):
        raise Refused(f"cannot use --at, --from or --list: {file} is not a recovery kit", hint="see `hw backup --kit`")
    if options["only"] is not None or options["new_name"] is not None:
        _restore_one(cli, file, kit and kit.of_node(options["node"]), options)
        return
    if kit is not None:
        _restore_from_kit(cli, kit, options)
        return
    home = _home_for(cli, restoring.description_of(file))
    response = restoring.restore(file, home)
    start = _finish(cli, home, response, lambda name: None, options)
    _print_missing_config(cli, home, response)
    _print_next_step(cli, home, response, start)


def _restore_from_kit(cli: CliContext, kit: Kit, options: dict[str, Any]) -> None:
    node_kit = kit.of_node(options["node"])
    progress, explicit_home = Progress(cli.message), cli.home_given or os.environ.get("HEADWORKS_HOME")
    if explicit_home and not options["list"]:
        restoring.check_empty(home_named(explicit_home))
    with restic_for(node_kit, cli.message) as restic:
        catalog = fetching.catalog_of(restic)
        if options["list"]:
            show_backups(cli, msgspec.to_builtins(catalog.cuts))
            return
        cut = _select_backup(catalog, options["at"])
        with fetching.downloaded(restic, cut, progress) as archive:
            home = _home_for(cli, restoring.description_of(archive))
            restoring.check_empty(home)
            fetching.check_space(cut, next(path for path in (home, *home.absolute().parents) if path.is_dir()))
            response = fetching.restore_cut(restic, archive, home, progress) | {"file": "", "snapshot": cut.id}
        start = _finish(
            cli, home, response, lambda name: fetching.fetch_fallback(restic, home, name, progress), options
        )
    if home.stat().st_uid == os.geteuid():
        write_status(home, KitStatus(kit.digest))
        write_status(home, BackupStatus(node_kit.repository_digest, inherited=catalog.writers))
    has_original = response["home"] != str(home.absolute()) and pid_of(Path(response["home"]), "boot") is not None
    if not has_original:
        _restore_config(cli, home, response)
    is_configured = not _print_missing_config(cli, home, response)
    obstacles = {
        f"its original runs in {response['home']}; stop it before you start this copy": has_original,
        "its configuration files are not in place; put them back, or copy them to another directory and run "
        f"`{command(home)} up DIRECTORY --move`": not is_configured,
        "the dumps named above are older than the rest": bool(response["fallbacks"]),
        "the backup is incomplete": response["complete"] is False,
    }
    is_manual = options["no_start"] or len(kit.nodes) > 1
    if len(kit.nodes) > 1:
        cli.message(CLUSTER_STEPS, "yellow")
    if is_manual or any(obstacles.values()):
        _print_next_step(cli, home, response, start)
        if is_manual:
            return
        cli.message(f"the platform was not started, because {next(filter(obstacles.get, obstacles))}", "red")
        raise click.exceptions.Exit(Exit.UNMET)
    hw = [sys.executable, "-P", "-c", "from headworks.cli.entry_point import run; run()"]
    up = [*hw, "--home", str(home), "up", *start, "--wait", "--timeout", "1h"]
    sys.stdout.flush()
    if status := subprocess.run(up, stdout=sys.stderr, check=False).returncode:
        raise click.exceptions.Exit(status)


def _restore_one(cli: CliContext, file: Path, kit: Kit | None, options: dict[str, Any]) -> None:
    if not (options["only"] and options["new_name"]) or options["list"] or options["dumps"]:
        raise click.UsageError("--only and --as require each other, and cannot be combined with --list or --dumps")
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
            from headworks.operations.topics.restored_topic import import_topic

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
    latest, complete = catalog.cuts[0], catalog.last_complete
    if at is None:
        if not latest.complete and complete is not None:
            hint = f"use `--at {complete.id}` for the complete one of {exact_time(complete.at)}, or `--at {latest.id}`"
            raise Refused(f"the latest backup, of {exact_time(latest.at)}, is incomplete", hint=hint)
        return latest
    if by_id := [cut for cut in catalog.cuts if cut.id == at[:SHORT_ID_CHARS]]:
        return by_id[0]
    until = int(last_moment(at, time.time())) + 1  # times are listed in whole seconds
    if instant(at, time.time()) > max(time.time(), latest.at) + 60:
        hint = "add the date, or write `yesterday 09:40`; omit --at for the latest backup"
        raise Refused(f"cannot restore to {exact_time(until - 1)}: that is in the future", hint=hint)
    if earlier := [cut for cut in catalog.cuts if cut.at < until]:
        return max(earlier, key=lambda cut: cut.at)
    oldest = exact_time(min(cut.at for cut in catalog.cuts))
    raise NotFound(f"there is no backup as old as {exact_time(until - 1)}", hint=f"the oldest is of {oldest}")


def _finish(
    cli: CliContext, home: Path, response: Answer, fetch: Callable[[str], None], options: dict[str, Any]
) -> list[str]:
    """Adapt the home to this machine, and print the result. Returns the arguments that `hw up` needs."""
    report, changed = msgspec.convert(response, Report), {}
    if home.stat().st_uid == os.geteuid():  # otherwise `hw up` installs them as the owner
        reinstall_nginx(cli.message, home)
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
    layers = applied_from(home).layers if changed else ()
    return [word for layer in layers for word in ("-f", layer)]


def _print_next_step(cli: CliContext, home: Path, response: Answer, start: list[str]) -> None:
    cli.message(f"run `{command(home)} {shlex.join(['up', *start, '-d'])}` to start the platform")
    if response["complete"] is False:
        cli.message("the backup was incomplete; check the data listed above before you start the platform", "red")
        raise click.exceptions.Exit(Exit.UNMET)


def _restore_config(cli: CliContext, home: Path, response: Answer) -> None:
    """Existing files are replaced only for the original home; otherwise they may belong to another platform."""
    for path in new_machine.differing_config(home, msgspec.convert(response, Report)):
        is_replaced = os.path.lexists(path)
        if is_replaced and response["home"] != str(home.absolute()):
            continue
        try:
            new_machine.put_back_config(home, path)
        except OSError as error:
            cli.message(f"cannot restore {path}: {error.strerror}", "yellow")
        else:
            kept = f"; the previous file is {path}{new_machine.REPLACED_SUFFIX}" if is_replaced else ""
            cli.message(f"restored {path}{kept}")


def _print_missing_config(cli: CliContext, home: Path, response: Answer) -> bool:
    """Returns whether any configuration file is missing or differs."""
    root, paths = applied_from(home).folder, list(new_machine.differing_config(home, msgspec.convert(response, Report)))
    missing = [path for path in paths if not os.path.exists(path)]
    directories = {root if Path(path).is_relative_to(root) else os.path.dirname(path) for path in missing}
    if directories:
        cli.message("configuration files are missing on this machine; units need them, so copy them back:", "yellow")
    for directory in sorted(directories):
        source, target = shlex.quote(f"{response['config_copy']}{directory}"), shlex.quote(directory)
        cli.message(f"  `mkdir -p {target} && cp -rn {source}/. {target}`", "yellow")
    for path in (path for path in paths if path not in missing):
        copy = shlex.join(["cp", f"{response['config_copy']}{path}", path])
        cli.message(f"{path} differs from the backup; to restore it, run `{copy}`", "yellow")
    return bool(paths)


def _home_for(cli: CliContext, description: Answer) -> Path:
    """The home that the user specified, or else this user's home with the same name as the original."""
    if word := cli.home_given or os.environ.get("HEADWORKS_HOME"):
        return home_named(word)
    old = Path(description["home"])
    name = old.name if old.parent.name == platforms_folder().name else description["platform"]
    if not NAME.fullmatch(name):
        raise Refused("cannot choose a home directory: the backup has no valid platform name", hint="use --home NAME")
    return home_of(name)


def restored_lines(response: Answer, display: Display) -> list[str]:
    """A summary of the restored `hw.backup/1`."""
    at = clock(response["at"], now=display.now)
    return [f"restored {response['platform']} as of {at} to {response['restored']}: {content(response)}"]
