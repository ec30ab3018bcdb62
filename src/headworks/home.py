"""The layout of a platform's home directory.

    home / Layout.SYSTEM_LOG    f"{home}/{Layout.SYSTEM_LOG}"

All names are relative to the home. docs/contributors/formats/home.md has an overview. `hwboot` imports nothing of
this package, so it repeats the few names that it needs. `client/find_home.py` selects the home for a command.
"""

import os
lazy from pathlib import Path
lazy from zoneinfo import ZoneInfo


class Layout:
    """The path and contents of each file and directory."""

    SECRETS = "secrets"  # one file for each `${secret:NAME}`
    SECRET_VERSIONS = "secrets/.versions"  # the version of each secret that is shared between nodes
    TOPICS = "data"  # one directory for each partition, `TOPIC-NUMBER`, with its records
    TOPIC_SETTINGS = "metadata"  # `TOPIC.json` for each topic
    REDO_LOG = "metadata/@redo.gone"  # recent small appends, shared by all partitions
    TOPIC_SCHEMAS = "metadata/schemas"  # `TOPIC/VERSION.json` for each schema that was ever applied
    APPS = "modules"  # one directory for each app that `hw deploy` has released: its releases, their data and logs
    PLUGINS = "modules/plugins.d"  # one directory for each package that `hw plugin add` has installed
    PLATFORM_VERSIONS = "modules/headworks"  # the versions that `hw self-update` has installed, and the launcher
    VOLUMES = "volumes"  # in `APP`: `NAME.volume`, the `${data_dir}` `UNIT`, a restored `UNIT.dump`, `UNIT.image`
    RUNTIME = "runtime"  # Headworks' own data, apart from topics

    PLATFORM_NAME = "runtime/platform"  # the platform's configured name
    PLATFORM_ZONE = "runtime/zone"  # the platform's time zone, in which commands and messages show times
    APPLIED_FILES = "runtime/applied-files"  # the source files of the applied configuration
    DISK_RESERVE = "runtime/reserve"  # preallocated spare files for recovery from a full disk; not backed up
    QUERY_CACHE = "runtime/query-cache"  # records that `hw query` has converted; safe to delete, not backed up
    QUERY_SLOTS = "runtime/query-slots"  # the lock files that limit concurrent remote queries; not backed up
    UNITS = "runtime/units"  # `APP/UNIT/INSTANCE` for each instance: its output, its reports, its lock
    VOLUME_RECORDS = "runtime/volumes"  # one record for each volume, and each `data:` directory that has held data
    SERVICE_PINS = "runtime/services"  # `NAME.json` for each service with `use:`: its recipe, ports, user and programs
    REPLICATED = "runtime/replicated"  # `NAME.json` of each replicated service; units, claims, package source
    RECIPES = "runtime/recipes"  # `DIGEST` for each pinned copy of a recipe
    PACKAGES = "runtime/packages"  # the conda environments of services; not backed up
    CONTAINERS = "runtime/containers"  # podman's storage, and a record for each complete image; not backed up
    IMAGE_PINS = "runtime/image-pins.json"  # the digest of each image tag in platform.yaml
    SERVICE_UPGRADES = "runtime/service-upgrades"  # `NAME.json` for each unfinished `hw service upgrade`
    PROCEDURES = "runtime/procedures"  # a directory for each long procedure, with `journal.json` while it is unfinished
    RESTORED = "runtime/restored"  # in a restored home: the backup's report, configuration files and `targets/`
    RESTORE_ID = "runtime/restore-id"  # in a restored home: a random id of the restore
    OFFSITE = "runtime/offsite"  # off-site backups: their status and omissions, restic's cache; not backed up
    OUTBOUND = "runtime/outbound"  # CA bundles for the programs that download and upload
    OUTBOUND_SETTINGS = "runtime/outbound/settings.json"  # the applied `outbound:`, for stages and commands
    UNIT_USERS = "runtime/unit-users"  # the users of units, whom the platform's listeners admit
    UNIT_PYTHON = "runtime/python"  # the virtual environment of `python` in units
    STAGE_WORKERS = "runtime/workers"  # the sockets, FIFOs (`doors`), frames and `rules` of shared processes
    SEEN_FILES = "runtime/files"  # the files that have already triggered a task, once there are many
    RUN_RECORDS = "runtime/records"  # the input records of each running task
    ARCHIVES = "runtime/backup/system"  # `TIME` for each run of `hw rotate-events`
    SESSION_ARCHIVES = "runtime/backup/sessions"  # `ID/NAME` for the variables that a session has archived
    VIEWS = "runtime/metadata"  # the source topic and offset of each table of a process
    SESSION_HISTORY = "runtime/session-history"  # the command history of sessions

    STORE_FOLDER = "runtime/data"  # the store, and the values and shared data of units
    STORE_FILE = "runtime/data/store.sqlite"  # the platform's state, and all user entries
    SHARED_DATA = "runtime/data/shared"  # `APP/TABLE` for each table that units share
    COLLECTION_SPANS = "runtime/data/spans"  # `NODE.json`: when the sources of each node collected which devices
    NOTEBOOK = "runtime/data/notebook.json"  # the saved views of trends, and the notes on them
    DAMAGED_ENTRIES = "runtime/data/damaged"  # corrupt store entries that were set aside
    STORE_CHANGES = "runtime/store/changes"  # the journal of all changes that users have made in the store

    BOOT_FOLDER = "runtime/boot"  # the boot process's journals, and the state for adopting running units
    BOOT_CODE = "runtime/boot/modules/hwboot"  # its private copy of its code
    BOOT_SETTINGS = "runtime/boot/settings.json"  # the start settings of the boot and system processes
    BOOT_LOG = "runtime/boot/log"  # its output
    BOOT_PID = "runtime/boot/pid"  # its pid, its start time and the machine's boot id
    BOOT_LOCK = "runtime/boot/lock"  # held by the boot process that serves this home
    BOOT_SEQUENCE = "runtime/boot/seq"  # the lower bound for its run and event numbers
    BOOT_RUNS = "runtime/boot/runs"  # one file for each run, until the system process has recorded its end
    BOOT_OUTPUT = "runtime/boot/output"  # the pipes that runs write their output into
    BOOT_NOTIFY = "runtime/boot/notify"  # the sockets on which runs report that they are ready
    BOOT_STARTING = "runtime/boot/starting"  # held by the command that starts boot
    BOOT_SOCKET = "runtime/boot/sock"  # its control socket
    PLATFORM_START = "runtime/boot/platform_start"  # the number of this start, with a boot id until `hw down` ends

    SYSTEM_FOLDER = "runtime/system"  # the system process's journals
    EVENTS = "runtime/system/data"  # the event journal
    REQUESTS = "runtime/system/requests"  # the request journal
    CHANGES = "runtime/system/changes"  # the journal of the changes that people have made
    EPISODES = "runtime/system/episodes"  # the journal of the history of alerts, with its notes
    PENDING_CHANGES = "runtime/system/pending-changes"  # changes that are not in that journal yet; not backed up
    NEXT_CONFIG_ORIGIN = "runtime/system/next-config.origin"  # the author and Git commit of `next-config`
    HEALTH_HISTORY = "runtime/system/health"  # the health history of the last day
    SYSTEM_LOG = "runtime/system/log"  # its output; `log.1` is the older part
    SYSTEM_PID = "runtime/system/pid"  # its pid, its start time and the machine's boot id
    ACCESS = "runtime/system/access.json"  # access grants, their credentials as digests, and revocations
    SYSTEM_SECRET = "runtime/system/secret"  # the signing key for run tokens
    INSTALLATION = "runtime/system/installation.json"  # the search paths of units, for dump commands
    SECRET_HISTORY = "runtime/system/secret-history"  # the secret values that runs have received, for redaction
    STAGE_INCIDENTS = "runtime/system/stage-incidents.json"  # unacknowledged incidents of stages and other readers
    READER_LOSSES = "runtime/system/reader-losses.json"  # the missed records that were already reported as incidents
    STAGE_MEMORY = "runtime/system/stage-memory.json"  # stages' MQTT sessions, checksums, positions and releases
    LOGGED_INCIDENTS = "runtime/system/logged-incidents.json"  # the last log lines that were reported as incidents
    PROCESS_FAILURES = "runtime/system/process-failures.json"  # the crashes and hangs of the last hour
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
    BROKER_LOG = "runtime/broker/log"  # its output
    BROKER_ADDRESS = "runtime/broker/broker.json"  # its address, chosen once
    BROKER_ADDRESS_COPY = "runtime/broker/copy/broker.json"  # a fallback copy of the address
    BROKER_EPOCHS = "runtime/broker/epochs.json"  # its latest starts, with the end offsets that stages depend on
    BROKER_DAMAGES = "runtime/broker/troubles"  # damaged topics and partitions, one per line
    BROKER_SHORTAGES = "runtime/broker/shortages"  # exhausted resources (open files, memory), one per line
    BROKER_ACCESS = "runtime/broker/access"  # the users' derived keys, and the external listener's settings
    BROKER_LISTENER = "runtime/broker/listener"  # problems that block these users, one per line
    BROKER_REJECTED = "runtime/broker/rejected"  # clients with an unsupported protocol version, one per line
    BROKER_SHARED_KEYS = "runtime/broker/shared-keys"  # keys that several edge nodes write, one JSON array per line
    BROKER_USAGE = "runtime/broker/usage"  # the usage of its limits and of user quotas
    BROKER_GUESTS = "runtime/broker/shared"  # the topics that other programs may use
    BROKER_READERS = "runtime/broker/readers"  # the consumer groups of stages, data triggers and other units
    BROKER_RETENTION = "runtime/broker/retention"  # records that readers have missed or may miss, and trimmed topics
    BROKER_SOCKET = "runtime/broker/sock"  # receives the client connections of other nodes
    MIGRATION_LOCK = "runtime/broker/migration.lock"  # locked while `hw topic migrate` pauses the topics
    MIGRATION_COPIES = "runtime/broker/migration.json"  # the topics that it created in Kafka, with their end offsets
    FORMER_TOPIC_IDS = "runtime/topic-ids.json"  # the ids that migrated topics had in the embedded broker
    BROKER_INSTANCES = "runtime/broker/logs"  # the partition that each instance has in the topic `logs`

    CONSOLE_FOLDER = "runtime/console"  # the web console
    CONSOLE_LOG = "runtime/console/log"  # its output
    CONSOLE_ADDRESS = "runtime/console/address"  # its listen address
    CONSOLE_SCRATCH = "runtime/console/scratch"  # temporary files of the reports that it computes
    SQL_FOLDER = "runtime/sql"  # the SQL endpoint
    SQL_LOG = "runtime/sql/log"  # its output
    SQL_SCRATCH = "runtime/sql/scratch"  # temporary files of its queries

    LINK_FOLDER = "runtime/link"  # the topic link, which carries records between nodes
    LINK_SETTINGS = "runtime/link/settings.json"  # the node that stores the topics, and the permitted peers
    LINK_SOCKET = "runtime/link/sock"  # receives the connections of other nodes
    PROXY_USED = "runtime/proxy-used"  # exists once `proxy:` was used, so that nginx is installed again after a restore
    PROXY_FOLDER = "runtime/proxy"  # configuration, logs and sockets of the nginx processes for `proxy:`
    ACME_FAILURES = "runtime/acme.json"  # the failed orders of `tls: auto`, which delay the next attempts
    NGINX_FOLDER = "runtime/nginx"  # the nginx that serves published ports: its configuration, log and sockets

    NODE_FOLDER = "runtime/node"  # cluster membership; absent on a standalone platform
    NODE_IDENTITY = "runtime/node/node.json"  # the node's name and address, and the first node's address
    NODE_CERTIFICATE = "runtime/node/certificate.pem"  # its certificate
    NODE_KEY = "runtime/node/key.pem"  # its private key
    NODE_AUTHORITY = "runtime/node/authority.pem"  # the cluster's CA certificate
    NODE_AUTHORITY_KEY = "runtime/node/authority-key.pem"  # the CA's private key, on nodes that invite others
    NODE_MEMBERS = "runtime/node/members.json"  # the last known member list
    NODE_STORE = "runtime/node/store.json"  # the cluster store's address, routes and passwords
    NODE_TOPICS = "runtime/node/topics.json"  # which node stores the topics, and which ones this node uses
    NODE_FORMER = "runtime/node/former.json"  # the node's settings and apps in the cluster that it last left
    NODE_WAITING = "runtime/node/waiting"  # another home runs as this edge node, so this one awaits an operator
    STATION_DEVICES = "runtime/node/devices"  # `NODE.json`: the devices of each edge node, as last listed
    NODE_SHARE = "runtime/node/share.json"  # this node's assignments from cluster apps

    DEPLOYMENTS = "runtime/deployments"  # `APP`: the output of its jobs, and its sources before an upgrade

    REMOTE_SCRIPT = "runtime/ssh-command"  # the forced command of SSH grants
    REMOTE_CHANGES = "runtime/remote"  # the origins of changes over SSH, and the files that they replaced
    REMOTE_CONFIG = "config"  # the configuration directory of a platform that was created over SSH

    SESSIONS_FOLDER = "runtime/sessions"  # one directory for each `hw session`: its journals, its log, its socket

    JOURNALS = (
        "data",
        "requests",
        "scheduler",
        "triggers",
    )  # the directories of boot, system and each session


def apps_directory(home: str | os.PathLike[str]) -> str:
    """The directory of deployed apps: `modules` in the home, or its target if it is a symlink (`apps_directory`)."""
    modules = f"{os.fspath(home)}/{Layout.APPS}"
    try:
        target = os.readlink(modules)
    except OSError:
        return modules
    return target if os.path.isabs(target) else os.path.realpath(modules)


def watched_path(home: str | os.PathLike[str], directory: str) -> str:
    """Resolve the directory of a file trigger or `watch:`.

    Those of deployed apps are stored as `modules/APP/…`, so they remain valid when the home or the apps directory
    moves.
    """
    relative = directory.removeprefix(f"{Layout.APPS}/")
    return directory if relative == directory else f"{apps_directory(home)}/{relative}"


def saved_zone(home: Path) -> ZoneInfo | None:
    """The platform's time zone. None, which means the machine's, until a configuration is applied."""
    try:
        return ZoneInfo((home / Layout.PLATFORM_ZONE).read_text().strip())
    except OSError, ValueError, KeyError:
        return None
