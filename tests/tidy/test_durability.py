"""Every file write states whether it survives a power cut.

`files.replace` takes `durable` as a required argument. A function that changes files in another way must also sync, or
be listed here with the reason why it need not. Removals count where users request them: in commands and API handlers.
The rule catches a forgotten sync; `tests/faults/power` checks that the right files are synced.
"""

import ast
import re
from collections.abc import Iterator
from fnmatch import fnmatchcase

import pytest

from support.tidy import ROOT
from support.tidy_names import sources

WRITE = re.compile(
    r".*\.(write_text|write_bytes|touch|rename|symlink_to|hardlink_to|extractall)"
    r"|os\.(replace|link|symlink)|replace_file|files\.link|shutil\.(copy|copy2|copyfile|copytree|move)"
)
REMOVAL = re.compile(r".*\.(unlink|rmdir|rmtree)|(os|files)\.remove")
SYNC = re.compile(r"\b(fsync|fdatasync|sync|sync_(all|data|tree|directory|file_system)|remove_durably)\b")
WRITE_MODE = re.compile(r"'([wax][bt+]*|rb?\+b?|w:\w+)'|.*O_CREAT.*")
USER_REQUESTS = ("operations/plugin_packages.py", "operations/machine/", "cli/commands/", "system/api/")

# Patterns of `module:function`, by reason.
UNSYNCED = {
    "kernel interfaces": ("native/*", "host/cgroups/*", "stage/worker_threads.py:name_thread"),
    "a marker for a killed process, unless `begin_durably` syncs it": ("host/pending_changes.py:_create",),
    "the output of a unit": ("stage/alarms/rule_run.py:_divert",),
    "temporary files and probes": (
        "nodes/bootstrap.py:main", "recipes/keepalived/member.py:*",
        "operations/doctor/homes.py:home_writable", "operations/plugin_packages.py:_own_constraint",
        "operations/platform_start.py:_require_space", "operations/self_update/rehearsal.py:*",
        "config/importers/__init__.py:_check", "host/releases/signatures.py:*",
        "operations/backup/archive.py:add_dump", "operations/releases/fetching.py:_check_signature",
        "operations/backup/exclusions.py:exclude_unused_builds", "store/sqlite/live_copy.py:*",
        "operations/offsite/sandbox.py:*", "*/extraction.py:import_database", "operations/offsite/shipping.py:_fill",
        "operations/self_update/cluster.py:*", "nodes/openssh.py:start_*", "operations/releases/fetching.py:_download",
        "operations/hosted_store/dump.py:_read_local_copy", "operations/services/replicated.py:_load",
        "historian/queries/redaction.py:*", "historian/queries/tables.py:_archive",
        "historian/queries/conversion.py:_add",
        "records/packed_records.py:append_block", "cli/remote/caller.py:*",
        "cli/remote/staging.py:*", "cli/remote/working_copy.py:_build_stage",
        "cli/remote/file_swap.py:_swap", "cli/remote/relocation.py:copy_file", "operations/first_chart/drafting.py:*",
    ),
    "locks, sockets and requests to a running process": (
        "host/rule_runs.py:request_stop",
        "cli/remote/origins.py:changing", "host/portable_boot/__main__.py:main", "historian/queries/limits.py:slot",
        "cli/topics/manage.py:repair_topic", "host/boot_process.py:__init__", "host/launcher.py:locked",
        "operations/releases/git_hooks.py:_push_lock",
        "connectors/parquet/runtime/target.py:open", "history/files/rewrite.py:exclusive",
        "connectors/parquet/runtime/slots.py:swap_claim", "history/files/handshake.py:*",
        "streams/log/journal.py:_lock_directory", "streams/log/log.py:open", "*/redo_replay.py:recover",
        "operations/topics/migration.py:_paused", "streams/client/handover.py:_write",
        "operations/offsite/shipping.py:locked", "operations/stopped_grants.py:_kept_stopped",
    ),
    "logs and histories, which may lose their newest lines": (
        "cli/session_prompt.py:prompt", "host/output/files.py:prepare", "host/releases/build_commands.py:*",
        "system/cleanup/housekeeping.py:rotate_logs", "system/proxy/traffic.py:read",
        "*/output_pipe.py:open_for_appending",
    ),
    "the caller syncs the finished file or tree": (
        "operations/plugin_packages.py:_install", "operations/self_update/environment.py:_install",
        "operations/self_update/packages.py:link_package", "operations/self_update/packages.py:mark_as_owned",
        "operations/self_update/bundle_installer.py:_create_environment", "*/self_update/installation.py:link*",
        "foundation/files.py:_rename_without_replacing",
        "foundation/files.py:link", "history/changes/applying.py:_link_set",
        "host/boot_process.py:_copy_file", "host/releases/build_records.py:copy_release", "host/releases/folders.py:*",
        "host/releases/sources.py:*", "operations/backup/restoring.py:_write", "operations/offsite/fetching.py:_move",
        "operations/backup/extraction.py:_move",
        "operations/releases/preparation.py:_link_shared", "operations/releases/rebuilding.py:_copy*",
        "store/sqlite/tables.py:open_database", "streams/log/log_cleaner.py:_new_file",
        "streams/log/recovery/quarantine.py:_create", "streams/hosted/segments.py:write_segments",
    ),
    "a durable write to the same directory follows": ("*:deploy_candidate", "streams/address.py:secure"),
    "an expired file that reappears expires again": ("history/files/recoverable_files.py:keep",),
    "repeated at the next start if it is lost": (
        "host/unit_python.py:_link", "operations/releases/rebuilding.py:_restore_previous",
        "streams/log/segments.py:_set_aside", "recipes/etcd/member.py:_write_peer_certificate",
        "recipes/zookeeper/member.py:_exec_server", "recipes/zookeeper/member.py:run",
    ),
    "the leader is found again after a start": ("system/cluster/ports/leader_routes.py:_confirm",),
    "calls a `replace` method that is not Path.replace": ("system/cluster/ports/published_ports.py:_use_*",),
    "preallocated space without content": ("foundation/disk_reserve.py:take", "store/sqlite/file_space.py:maintain"),
    "development tools": ("cli/reference.py:*", "config/schema/describe.py:*", "host/failpoints.py:*"),
}  # fmt: skip


def changes_a_file(call: ast.Call, module: str) -> bool:
    name = ast.unparse(call.func)
    if name.rpartition(".")[2] in ("open", "open_descriptor"):
        arguments = [*call.args, *(keyword.value for keyword in call.keywords)]
        is_stream = any(keyword.arg == "fileobj" for keyword in call.keywords)
        return not is_stream and any(WRITE_MODE.fullmatch(ast.unparse(argument)) for argument in arguments)
    if name.endswith(".replace") and len(call.args) == 1 and not call.keywords:  # Path.replace
        return not isinstance(call.args[0], ast.Starred)
    return bool(WRITE.fullmatch(name) or (module.startswith(USER_REQUESTS) and REMOVAL.fullmatch(name)))


def unsynced_writers(module: str, text: str) -> Iterator[str]:
    for function in ast.walk(ast.parse(text)):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            calls = [node for node in ast.walk(function) if isinstance(node, ast.Call)]
            writes = any(changes_a_file(call, module) for call in calls)
            if writes and not any(SYNC.search(ast.unparse(call)) for call in calls):
                yield f"{module}:{function.name}"


def test_every_write_is_synced_or_has_a_reason() -> None:
    writers = [name for item in sources(ROOT / "src/headworks").items() for name in unsynced_writers(*item)]
    patterns = [pattern for group in UNSYNCED.values() for pattern in group]
    unexplained = [name for name in writers if not any(fnmatchcase(name, pattern) for pattern in patterns)]
    assert not unexplained, f"use files.replace or files.sync_tree, or extend UNSYNCED: {' '.join(unexplained)}"
    obsolete = [pattern for pattern in patterns if not any(fnmatchcase(name, pattern) for name in writers)]
    assert not obsolete, f"remove from UNSYNCED: {' '.join(obsolete)}"


@pytest.mark.parametrize("write", ["p.write_text('')", "open(p, mode='xb')", "p.replace(q)", "p.unlink()"])
def test_the_rule_detects_a_missing_sync(write: str) -> None:
    assert list(unsynced_writers("cli/commands/a.py", f"def save(): {write}")) == ["cli/commands/a.py:save"]
    assert list(unsynced_writers("cli/commands/a.py", f"def save(): {write}; files.sync_tree(p)")) == []
