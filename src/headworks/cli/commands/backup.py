"""`hw backup`: archives, off-site backups, recovery kits and drills.

Read next: `operations/backup/`, `operations/offsite/`, `restore.py`.
"""

import os
import stat
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.find_home import not_running, shown_name
from headworks.errors import Error, NotFound, Refused, Unavailable
from headworks.exit_codes import Exit
from headworks.foundation.sizes import pluralize, size
from headworks.home import Layout
from headworks.model.escaping import escape
from headworks.names import short
from headworks.native.files import set_mode
from headworks.operations.backup.progress import Progress
from headworks.operations.times import clock, seconds_of
lazy from headworks.foundation.timeline import timeline_of
lazy from headworks.host.offsite_status import BackupStatus, Keyring, KitStatus, read_status, write_status
lazy from headworks.operations.backup.archive_file import back_up, back_up_to_stream
lazy from headworks.operations.backup.old_backups import new_name, remove_old
lazy from headworks.operations.offsite.catalog import Catalog, Cut
lazy from headworks.operations.offsite.drill import drill, is_due
lazy from headworks.operations.offsite.fetching import catalog_of
lazy from headworks.operations.offsite.keys import open_repository, remove_other_keys, revoke_earlier_kits, tested_kit
lazy from headworks.operations.offsite.kit import Offsite, offsite_of, read_kit, restic_for
lazy from headworks.operations.offsite.maintenance import maintain, with_trusted_access
lazy from headworks.operations.offsite.shipping import Postponed, locked, ship

LISTED_MAX = 20
SECRETS_NOTICE = "the backup file contains the secrets of the platform in plain text; store it securely"
ARCHIVE_OPTIONS = ("overwrite", "keep", "keep_for", "exclude")
OFFSITE_ACTIONS = ("kit", "list", "drill", "force", "revoke")


@declare(role="admin", recorded="by_command", writes_stdout=True)
@click.command()
@click.argument("file", type=click.Path(allow_dash=True), required=False)
@click.option("--overwrite", is_flag=True, help="Replace the file if it exists.")
@click.option(
    "--keep", type=click.IntRange(1), metavar="N", help="If FILE is a directory, keep only the N newest backups in it."
)
@click.option(
    "--keep-for", metavar="TIME", help="With a directory or --maintain: delete backups older than this, such as `30d`."
)
@click.option(
    "--exclude",
    multiple=True,
    metavar="PATTERN",
    help="Skip user data; a glob relative to the home, or a stage's target as ./PATH or /PATH. Repeatable.",
)
@click.option("--kit", is_flag=True, help="Print the recovery kit: the repository's address, credentials and key.")
@click.option("--list", is_flag=True, help="List the off-site backups.")
@click.option("--drill", is_flag=True, help="Restore the latest off-site backup in a sandbox, and start its servers.")
@click.option("--if-due", is_flag=True, help="With --drill: do nothing unless `drill_every` has passed.")
@click.option("--force", is_flag=True, help="Take over the repository from another copy, or create it again.")
@click.option("--revoke", is_flag=True, help="Remove all keys but the current one, so that earlier kits stop working.")
@click.option(
    "--maintain",
    metavar="KIT",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Repair and thin an append-only repository from a trusted machine. Requires --keep-for.",
)
@click.option("--repository", metavar="ADDRESS", help="With --maintain: an address that permits deletion.")
@click.option("--read-all", is_flag=True, help="With --maintain: verify all data instead of a sample.")
@output_options
@click.pass_obj
def backup(cli: CliContext, /, file: str | None, **options: Any) -> None:
    """Back up a running or stopped platform.

    Without FILE, sends a backup to the repository that `backup:` names in platform.yaml.

    FILE is a tar file, compressed if its name ends in .gz or .tgz; `-` is stdout. If FILE is a directory, the
    file is created there and named after the platform and the current time. It contains the store, topics, consumer
    offsets, values, shared data, apps, unit data, the local targets of stages, configuration files, history and logs.
    It also contains all secrets in plain text and is readable only by you; store it securely.

    Omitted data and files that changed during the copy are listed on stderr. An incomplete backup is written, but the
    command exits with status 3 and the platform raises an alert.

    Expired backup files are deleted after the new one is written. The last complete one and those marked with `hw keep
    backup` are always retained. With both --keep and --keep-for, a file is retained if either applies.
    """
    if options["maintain"] is not None:
        _maintain(cli, file, options)
        return
    if options["repository"] or options["read_all"]:
        raise click.UsageError("--repository and --read-all require --maintain")
    actions = [name for name in OFFSITE_ACTIONS if options[name]]
    for name in ARCHIVE_OPTIONS if file is None else OFFSITE_ACTIONS:
        if options[name]:
            raise click.UsageError(f"--{name.replace('_', '-')} {'requires' if file is None else 'takes no'} FILE")
    if options["if_due"] and not options["drill"]:
        raise click.UsageError("--if-due requires --drill")
    if len(actions) > 1:
        raise click.UsageError(f"--{actions[0]} cannot be combined with --{actions[1]}")
    keep_s = _keep_s(options["keep_for"])
    if not (cli.home / Layout.RUNTIME).is_dir():
        raise not_running(cli.home)
    if file is None:
        response = _offsite(cli, options)
    elif file == "-":
        response = _to_stdout(cli, options)
    else:
        response = _to_file(cli, file, keep_s, options)
    if response is None:
        return
    if file is not None:
        cli.message(SECRETS_NOTICE)
    print_gaps(cli, response)
    if not response["complete"]:
        advice = "keep data in `${data_dir}`, repair failing servers, and exclude expendable files"
        cli.message(f"the backup is incomplete; {advice}", "red")
        raise click.exceptions.Exit(Exit.UNMET)


def _to_file(cli: CliContext, file: str, keep_s: float | None, options: dict[str, Any]) -> Answer:
    home, platform, target, keep = cli.home, shown_name(cli.home), Path(file), options["keep"]
    if "://" in file and not target.parent.is_dir():
        hint = "add `backup: {to: REPOSITORY}` to platform.yaml, or pipe `hw backup -` into an upload command"
        raise Refused("cannot write a backup file to a URL", hint=hint)
    if target.is_dir():
        target /= new_name(platform, time.time())
    elif keep is not None or keep_s is not None or file.endswith("/"):
        if target.exists():
            hint = "specify a directory when using --keep or --keep-for"
            raise Refused(f"cannot back up into {file}: it is not a directory", hint=hint)
        raise Refused(f"cannot back up into {file}: the directory does not exist", hint="create it, or mount its disk")
    settings = {name: options[name] for name in ("overwrite", "exclude")}
    response = back_up(home.absolute(), target.absolute(), progress=Progress(cli.message), **settings)
    removed = [str(path) for path in remove_old(target.absolute(), platform, keep, keep_s, timeline_of(home).now())]
    cli.show({**response, "removed": removed}, backup_lines, lambda data: [data["file"]])
    if "spared" in response:
        cli.message(f"the backup from before the first incomplete one is kept as {response['spared']}", "yellow")
    return response


def _to_stdout(cli: CliContext, options: dict[str, Any]) -> Answer:
    if sys.stdout.isatty():
        raise Refused("cannot write a backup file to a terminal", hint="redirect stdout, or specify a file")
    if not cli.is_person or options["keep"] or options["keep_for"]:
        raise click.UsageError("`-` cannot be combined with --json, --output, --keep or --keep-for")
    response = back_up_to_stream(cli.home.absolute(), sys.stdout.buffer, options["exclude"], Progress(cli.message))
    cli.message(f"saved {_subject(response)}: {content(response)}")
    return response


def _offsite(cli: CliContext, options: dict[str, Any]) -> Answer | None:
    """Returns the report if a backup was made."""
    home, progress = cli.home.absolute(), Progress(cli.message)
    offsite = offsite_of(home)
    if options["kit"]:
        _print_kit(cli, home, offsite)
    elif options["revoke"]:
        with locked(home, "backup", progress):  # restic removes a key only from a repository that is not in use
            count = revoke_earlier_kits(home, offsite)
        cli.show({"schema": "hw.revoked/1", "keys": count}, lambda *_: [f"removed {pluralize(count, 'earlier key')}"])
    elif options["list"]:
        open_repository(home, offsite.restic)
        show_backups(cli, catalog_of(offsite.restic))
    elif options["drill"]:
        if not options["if_due"] or is_due(home, offsite):
            cli.show(drill(home, offsite, progress), _drill_lines)
    else:
        try:
            response = ship(home, offsite, progress, force=options["force"])
        except Postponed as reason:
            cli.message(f"postponed: {reason}")
            return None
        cli.show(response, _shipped_lines, lambda data: [data["snapshot"]])
        return response
    return None


def _print_kit(cli: CliContext, home: Path, offsite: Offsite) -> None:
    try:
        kit, problems = tested_kit(home, offsite)
    except Error as error:
        raise Unavailable(f"no kit was printed: {error.message}", hint=error.hint or "keep your stored kit") from error
    with suppress(OSError):
        if stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
            set_mode(sys.stdout.fileno(), 0o600)
    print(kit.text(), flush=True)
    for missing in kit.attachments.missing:
        cli.message(f"warning: a recovery also needs {missing}", "yellow")
    if problems:
        cli.message("\n".join([*problems, "keep your stored kit as well"]), "red")
        raise click.exceptions.Exit(Exit.UNMET)
    write_status(home, KitStatus(offsite.kit.digest, read_status(home, BackupStatus).last_at))
    cli.message(
        "the kit has opened the repository, and unlocks all backups; store it securely, and not on this machine"
    )
    if len(read_status(home, Keyring).keys) > 1:
        cli.message("kits with an earlier key work until you run `hw backup --revoke`")


def _maintain(cli: CliContext, file: str | None, options: dict[str, Any]) -> None:
    if file or any(options[name] for name in ("overwrite", "keep", "exclude", "kit", "list", "drill", "force")):
        raise click.UsageError("--maintain takes only --keep-for, --repository, --read-all and --revoke")
    keep_s, kit = _keep_s(options["keep_for"]), read_kit(options["maintain"])
    if keep_s is None:
        raise click.UsageError("--maintain requires --keep-for")
    if kit is None:
        raise Refused(f"cannot use {options['maintain']}: it is not a recovery kit", hint="see `hw backup --kit`")
    kit, results = with_trusted_access(kit, options["repository"], os.environ), []
    for node_kit in map(kit.of_node, kit.nodes or [None]):
        with restic_for(node_kit, cli.message) as restic:
            if len(kit.nodes) > 1 and not restic.exists():
                cli.message(f"warning: {restic.host} has no repository", "yellow")
                continue
            restic.contact()
            result = maintain(restic, keep_s, Progress(cli.message), read_all=options["read_all"])
            revoked = remove_other_keys(restic) if options["revoke"] else 0
        results.append({"host": node_kit.host, **result._asdict(), "revoked_keys": revoked})
    if not results:
        raise NotFound("cannot find the repository of any node", hint="check its address")
    cli.show({"schema": "hw.maintained/1", "repositories": results}, _maintained_lines)


def _maintained_lines(response: Answer, display: Display) -> list[str]:
    return [
        f"{result['host']}: deleted {pluralize(result['deleted'], 'backup')}, kept {result['kept']}"
        + (f", removed {pluralize(result['revoked_keys'], 'earlier key')}" if result["revoked_keys"] else "")
        for result in response["repositories"]
    ]


def _keep_s(text: str | None) -> float | None:
    """`--keep-for` in seconds."""
    keep_s = seconds_of(text) if text is not None else None
    if text is not None and keep_s is None:
        raise Refused(f"cannot parse {text!r} as a duration", hint="use a duration such as `12h` or `30d`")
    return keep_s


def show_backups(cli: CliContext, catalog: Catalog) -> None:
    """Print the backups of a repository's owner, oldest first."""
    damaged = catalog.damaged

    def entry(cut: Cut) -> Answer:
        state = {"complete": cut.complete and cut.id not in damaged, "damaged": cut.id in damaged}
        return {"id": cut.id, "at": cut.at, "size_bytes": cut.size_bytes, **state}

    def lines(response: Answer, display: Display) -> list[str]:
        rows = [[cut["id"], exact_time(cut["at"]), size(cut["size_bytes"]), _state(cut)] for cut in response["backups"]]
        return columns(["ID", "TIME", "SIZE", "STATE"], rows, display)

    backups, superseded = ([entry(cut) for cut in reversed(cuts)] for cuts in (catalog.history, catalog.superseded))
    response: Answer = {"schema": "hw.backups/1", "backups": backups, "superseded": superseded}
    cli.show(response, lines, lambda data: [cut["id"] for cut in data["backups"]])
    for latest in catalog.superseded[:1]:
        count = pluralize(len(superseded), "backup")
        cli.message(
            f"not listed: {count} of a superseded machine; the latest is {latest.id} of {exact_time(latest.at)}"
        )


def _state(cut: Answer) -> str:
    if cut["damaged"]:
        return "DAMAGED"
    return "complete" if cut["complete"] else "INCOMPLETE"


def print_gaps(cli: CliContext, response: Answer) -> None:
    """List the data that a backup lacks, or holds as of another time."""
    for expected, label, colour in ((True, "skipped", ""), (False, "not saved", "red")):
        omissions = [omission for omission in response["omitted"] if omission["expected"] is expected]
        _print_list(cli, [f"{label}: {omission['name']} ({omission['reason']})" for omission in omissions], colour)
    _print_list(cli, [f"changed during the copy: {name}" for name in response["changed"]], "red")
    later = [(name, max(0.0, at - response["at"])) for name, at in response["saved_at"].items()]
    _print_list(cli, [f"saved {delay_s:.1f} s after the rest: {name}" for name, delay_s in later], "yellow")


def _print_list(cli: CliContext, lines: list[str], colour: str) -> None:
    for line in lines[:LISTED_MAX]:
        cli.message(escape(line), colour)
    if len(lines) > LISTED_MAX:
        cli.message(f"and {len(lines) - LISTED_MAX} more; --json lists all of them", colour)


def exact_time(at: float) -> str:
    """A time in a form that `--at` accepts."""
    return clock(at)


def backup_lines(response: Answer, display: Display) -> list[str]:
    """A summary of `hw.backup/1`."""
    saved = f"saved {_subject(response)} in {response['file']} ({size(response['size_bytes'])}): {content(response)}"
    return [saved, *(f"removed {path}" for path in response["removed"])]


def _shipped_lines(response: Answer, display: Display) -> list[str]:
    sizes = f"{size(response['size_bytes'])}, {size(response['added_bytes'])} changed"
    return [f"saved {_subject(response)} off-site as {response['snapshot']} ({sizes}): {content(response)}"]


def _drill_lines(response: Answer, display: Display) -> list[str]:
    backup = f"{response['snapshot']} of {clock(response['at'], now=display.now)} ({size(response['size_bytes'])})"
    lines = [f"restored {backup} in a drill; the store and {pluralize(len(response['topics']), 'topic')} are intact"]
    for label, units in (("started", response["started"]), ("restored but not started", response["not_started"])):
        lines += [f"{label}: {', '.join(map(short, units))}"] if units else []
    if programs := sorted(set(response["external_programs"].values())):
        lines.append(f"a new machine must provide: {', '.join(programs)}")
    return lines + [f"a recovery also needs {missing}" for missing in response["not_in_kit"]]


def _subject(response: Answer) -> str:
    return str(response["platform"]) if response["complete"] else f"an INCOMPLETE backup of {response['platform']}"


def content(response: Answer) -> str:
    """A summary of a backup's content."""
    counts = [pluralize(len(response[name]), name[:-1]) for name in ("topics", "apps", "secrets")]
    counts += [pluralize(len(response[name]), name[:-1]) for name in ("snapshots", "dumps") if response[name]]
    is_external = any(omission["name"] == "shared store" for omission in response["omitted"])
    return f"{'local store' if is_external else 'store'}, events, output, {', '.join(counts)}"
