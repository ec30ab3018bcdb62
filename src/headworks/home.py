"""The layout of a platform's home directory.

    home / Layout.SYSTEM_LOG    f"{home}/{Layout.SYSTEM_LOG}"

All names are relative to the home. docs/contributors/formats/home.md has the same list. `hwboot` imports nothing of
this package, so it repeats the few names that it needs. `client/find_home.py` selects the home for a command.
"""

from __future__ import annotations

import os


class Layout:
    """Where each file and folder is, and what it holds."""

    SECRETS = "secrets"  # one file for each value that `${secret:NAME}` stands for
    SECRET_VERSIONS = "secrets/.versions"  # the version of each secret that is shared between nodes
    TOPICS = "data"  # one directory for each partition, `TOPIC-NUMBER`, with its records
    TOPIC_SETTINGS = "metadata"  # `TOPIC.json` for each topic
    REDO_LOG = "metadata/@redo.gone"  # recent small appends; older versions remove it as the rest of a deleted topic
    TOPIC_SCHEMAS = "metadata/schemas"  # `TOPIC/VERSION.json` for each schema that was ever applied
    APPS = "modules"  # one directory for each app that `hw deploy` has released: its releases, their data and logs
    PLUGINS = "modules/plugins.d"  # one directory for each package that `hw plugin add` has installed
    PLATFORM_VERSIONS = "modules/headworks"  # the versions that `hw self-update` has installed, and the launcher
    VOLUMES = "volumes"  # in `APP`: `NAME.volume`, the `${data_dir}` `UNIT`, a restored `UNIT.dump`, `UNIT.image`
    RUNTIME = "runtime"  # what Headworks itself writes, apart from topics

    PLATFORM_NAME = "runtime/platform"  # the name of the platform, as its configuration says
    APPLIED_FILES = "runtime/applied-files"  # which files the applied configuration was read from
    DISK_RESERVE = "runtime/reserve"  # preallocated spare files for recovery from a full disk; not backed up
    QUERY_CACHE = "runtime/query-cache"  # records that `hw query` has converted; safe to delete, not backed up
    UNITS = "runtime/units"  # `APP/UNIT/INSTANCE` for each instance: its output, its reports, its lock
    VOLUME_RECORDS = "runtime/volumes"  # one record for each volume, and each `data:` directory that has held data
    SERVICE_PINS = "runtime/services"  # `NAME.json` for each service with `use:`: its recipe, ports, user and programs
    REPLICATED = "runtime/replicated"  # `NAME.json` for each replicated service, its local units, and account claims
    RECIPES = "runtime/recipes"  # `DIGEST` for each pinned copy of a recipe
    PACKAGES = "runtime/packages"  # the conda environments of services; not backed up
    CONTAINERS = "runtime/containers"  # podman's storage, and a record for each complete image; not backed up
    IMAGE_PINS = "runtime/image-pins.json"  # the digest of each image tag in platform.yaml
    SERVICE_UPGRADES = "runtime/service-upgrades"  # `NAME.json` for each unfinished `hw service upgrade`
    PROCEDURES = "runtime/procedures"  # a directory for each long procedure, with `journal.json` while it is unfinished
    RESTORED = "runtime/restored"  # in a restored home: the backup's report and configuration files
    RESTORE_ID = "runtime/restore-id"  # in a restored home: a random id of the restore
    OFFSITE = "runtime/offsite"  # off-site backups: their status, restic's cache and scratch space; not backed up
    UNIT_PYTHON = "runtime/python"  # the virtual environment of `python` in units
    STAGE_WORKERS = "runtime/workers"  # a socket for each process that stages share
    SEEN_FILES = "runtime/files"  # which files have already started a task, for triggers that have seen many
    RUN_RECORDS = "runtime/records"  # the records that each task was started for, until it ends
    ARCHIVES = "runtime/backup/system"  # what `hw archive` has put away: `TIME` for each time
    SESSION_ARCHIVES = "runtime/backup/sessions"  # `ID/NAME` for the variables that `archive` in a session has put away
    VIEWS = "runtime/metadata"  # for each table of a process: the topic that it is a view of, and up to which offset
    SESSION_HISTORY = "runtime/session-history"  # the lines that were typed in sessions

    STORE_FOLDER = "runtime/data"  # the store, and the values and shared data of units
    STORE_FILE = "runtime/data/store.sqlite"  # the state of the platform, and all entries of its users
    SHARED_DATA = "runtime/data/shared"  # `APP/TABLE` for each table that units share
    DAMAGED_ENTRIES = "runtime/data/damaged"  # entries of the store whose bytes had changed on the disk
    STORE_CHANGES = "runtime/store/changes"  # the journal of all changes that users have made in the store

    BOOT_FOLDER = "runtime/boot"  # the boot process: its journals, and what it needs to take over running units
    BOOT_CODE = "runtime/boot/modules/hwboot"  # the copy of its code that it runs from
    BOOT_SETTINGS = "runtime/boot/settings.json"  # how it is started, and how it starts the system process
    BOOT_LOG = "runtime/boot/log"  # what it prints
    BOOT_PID = "runtime/boot/pid"  # its pid, its start time and the machine's boot id
    BOOT_LOCK = "runtime/boot/lock"  # held by the boot process that serves this home
    BOOT_SEQUENCE = "runtime/boot/seq"  # its runs and events get numbers above this one
    BOOT_RUNS = "runtime/boot/runs"  # one file for each run, until the system process has recorded its end
    BOOT_OUTPUT = "runtime/boot/output"  # the pipes that runs write their output into
    BOOT_NOTIFY = "runtime/boot/notify"  # the sockets on which runs report that they are ready
    BOOT_STARTING = "runtime/boot/starting"  # held by the command that starts boot
    BOOT_SOCKET = "runtime/boot/sock"  # where it answers
    PLATFORM_START = "runtime/boot/platform_start"  # the number of this start, with a boot id until `hw down` ends

    SYSTEM_FOLDER = "runtime/system"  # the system process: its journals
    EVENTS = "runtime/system/data"  # the journal of what happened on the platform
    REQUESTS = "runtime/system/requests"  # the journal of what the platform was asked
    HEALTH_HISTORY = "runtime/system/health"  # the journal of how the platform and the machine were in the last day
    SYSTEM_LOG = "runtime/system/log"  # what it prints; `log.1` is the older part
    SYSTEM_PID = "runtime/system/pid"  # its pid, its start time and the machine's boot id
    SYSTEM_SECRET = "runtime/system/secret"  # the key that the tokens of runs are made with
    INSTALLATION = "runtime/system/installation.json"  # the search paths of units, for dump commands
    SECRET_HISTORY = "runtime/system/secret-history"  # the secret values that runs have received, for redaction
    STAGE_INCIDENTS = "runtime/system/stage-incidents.json"  # unacknowledged incidents of stages and other readers
    READER_LOSSES = "runtime/system/reader-losses.json"  # the missed records that were already reported as incidents
    STAGE_MEMORY = "runtime/system/stage-memory.json"  # the MQTT sessions of stages, and which have had a position
    LOGGED_INCIDENTS = "runtime/system/logged-incidents.json"  # the last log lines that were reported as incidents
    NOTIFICATIONS = "runtime/system/notifications.json"  # the alerts that each destination has or awaits
    STAGE_HISTORY = "runtime/system/stages.json"  # the epochs by which stages recognize this home
    SYSTEM_CLOCK = "runtime/system/clock"  # the clock that all durations are measured on
    TIMELINE = "runtime/system/timeline"  # steps of the wall clock and boots, for the true age of timestamps
    TIMELINE_SYNCED = "runtime/system/timeline.synced"  # a durable copy from the last step or boot
    RESTORED_START = "runtime/system/restored"  # in a restored home: the platform start in which the backup was made
    SYSTEM_SOCKET = "runtime/system/sock"  # the API, for the user of the platform
    CHANNEL_SOCKET = "runtime/channel/sock"  # the API for units that run as other users; it takes tokens only
    NEXT_CONFIG = (
        "runtime/system/next-config"  # the configuration for the next start, applied while the platform was down
    )

    BROKER_FOLDER = "runtime/broker"  # the broker
    BROKER_LOG = "runtime/broker/log"  # what it prints
    BROKER_ADDRESS = "runtime/broker/broker.json"  # its address, chosen once
    BROKER_ADDRESS_COPY = "runtime/broker/copy/broker.json"  # the same, for when the first is damaged or missing
    BROKER_EPOCHS = "runtime/broker/epochs.json"  # its latest starts, with the end offsets that stages depend on
    BROKER_DAMAGES = "runtime/broker/troubles"  # damaged topics and partitions, one a line
    BROKER_SHORTAGES = "runtime/broker/shortages"  # what it lacks now (open files, memory), one a line
    BROKER_ACCESS = "runtime/broker/access"  # users with passwords, as keys, and where it listens for other machines
    BROKER_LISTENER = "runtime/broker/listener"  # what keeps these users out, one a line
    BROKER_REJECTED = "runtime/broker/rejected"  # clients with an unsupported protocol version, one a line
    BROKER_USAGE = "runtime/broker/usage"  # what is used of its limits and of the quotas of its users
    BROKER_GUESTS = "runtime/broker/shared"  # which topics other programs may use
    BROKER_READERS = "runtime/broker/readers"  # the consumer groups of stages, data triggers and other units
    BROKER_RETENTION = "runtime/broker/retention"  # records that readers have missed or may miss, and trimmed topics
    BROKER_REDO_OFF = "runtime/broker/redo-off"  # exists while a change of version suspends the redo log
    BROKER_SOCKET = "runtime/broker/sock"  # where it is handed the clients of other nodes
    MIGRATION_LOCK = "runtime/broker/migration.lock"  # locked while `hw topic migrate` pauses the topics
    MIGRATION_COPIES = "runtime/broker/migration.json"  # the topics that it created in Kafka, with their end offsets
    FORMER_TOPIC_IDS = "runtime/topic-ids.json"  # the ids that migrated topics had in the embedded broker
    BROKER_INSTANCES = "runtime/broker/logs"  # the partition that each instance has in the topic `logs`

    CONSOLE_FOLDER = "runtime/console"  # the console, the web page of the platform
    CONSOLE_LOG = "runtime/console/log"  # what it prints
    CONSOLE_ADDRESS = "runtime/console/address"  # where it listens
    CONSOLE_ACCESS = "runtime/console/access.json"  # its tokens and sessions, as digests

    LINK_FOLDER = "runtime/link"  # the topic link, which carries records between nodes
    LINK_SETTINGS = "runtime/link/settings.json"  # the node with the topics, and those that may call
    LINK_SOCKET = "runtime/link/sock"  # where it is handed the connections of other nodes
    PROXY_USED = "runtime/proxy-used"  # exists once `proxy:` was used, so that nginx is installed again after a restore
    PROXY_FOLDER = "runtime/proxy"  # configuration, logs and sockets of the nginx processes for `proxy:`
    ACME_FAILURES = "runtime/acme.json"  # the failed orders of `tls: auto`, which delay the next attempts
    NGINX_FOLDER = "runtime/nginx"  # the nginx that serves published ports: its configuration, log and sockets

    NODE_FOLDER = "runtime/node"  # this home as one of several nodes of a platform; without it, it is the only one
    NODE_IDENTITY = "runtime/node/node.json"  # its name, its address, and where the first node is
    NODE_CERTIFICATE = "runtime/node/certificate.pem"  # what it proves with who it is
    NODE_KEY = "runtime/node/key.pem"  # the private key of that
    NODE_AUTHORITY = "runtime/node/authority.pem"  # the certificate that has signed those of all nodes
    NODE_AUTHORITY_KEY = "runtime/node/authority-key.pem"  # the private key of that, on nodes that invite others
    NODE_MEMBERS = "runtime/node/members.json"  # all nodes, as this one saw them last
    NODE_STORE = "runtime/node/store.json"  # where the shared store is, the routes to it, and its passwords
    NODE_TOPICS = "runtime/node/topics.json"  # which node stores the topics, and which ones this node uses
    NODE_FORMER = "runtime/node/former.json"  # the node's settings and apps in the cluster that it last left
    NODE_SHARE = "runtime/node/share.json"  # what this node runs of the apps that several nodes have

    DEPLOYMENTS = "runtime/deployments"  # `APP` for each app with archives in its `deploy` directory: what was printed

    SESSIONS_FOLDER = "runtime/sessions"  # one directory for each `hw session`: its journals, its log, its socket

    JOURNALS = (
        "data",
        "requests",
        "scheduler",
        "triggers",
    )  # folders of boot, system and each session


def apps_folder(home: str | os.PathLike[str]) -> str:
    """The directory of deployed apps: `modules` in the home, or its target if it is a symlink (`apps_directory`)."""
    modules = f"{os.fspath(home)}/{Layout.APPS}"
    try:
        target = os.readlink(modules)
    except OSError:
        return modules
    return target if os.path.isabs(target) else os.path.realpath(modules)


def watched_path(home: str | os.PathLike[str], folder: str) -> str:
    """Resolve the directory of a file trigger or `watch:`.

    Those of deployed apps are stored as `modules/APP/…`, so they remain valid when the home or the apps directory
    moves.
    """
    inner = folder.removeprefix(f"{Layout.APPS}/")
    return folder if inner == folder else f"{apps_folder(home)}/{inner}"
