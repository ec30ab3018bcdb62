"""The table of all changes of behaviour. Pure.

To add a row, see "A change of behaviour" in docs/contributors/making-changes.md.
"""

from typing import NamedTuple

from headworks.config.behaviour import affected
from headworks.config.behaviour.affected import Selector, has_end, platform_if, units, uses_default
from headworks.model.scheduling.triggers import Cron
from headworks.records.sql.divisions import divides


class BehaviourChange(NamedTuple):
    """`text` describes the new behaviour. A unit is not `affected` once it sets the option that decides it.

    A change with an `edition` above 1 applies only to files of at least that `version`, and the others behave as
    `before`. The `area` of such a change is stored with the stages that it affects, so it must never be renamed.
    """

    area: str
    text: str
    affected: Selector
    edition: int = 1
    before: str = ""


CHANGES = {  # by the release that made them
    "0.3.0": (
        BehaviourChange(
            "table targets",
            "a new table stores a field `time` in `value_time`. To keep it in `time`, declare it in `fields`.",
            units(affected.stores_untyped_time),
        ),
        BehaviourChange(
            "bare numbers",
            "a payload such as 21.50 is a number instead of text. For text, declare it in `fields`.",
            units(affected.reads_bare_numbers),
        ),
        BehaviourChange(
            "placeholders",
            "strings such as `unknown` are null in computations and new columns. For text, declare `fields`.",
            units(affected.reads_placeholders),
        ),
        BehaviourChange(
            "times without an offset",
            "times without an offset are in the stage's zone. For UTC, set `zone: UTC` on the stage.",
            units(affected.reads_local_times),
        ),
        BehaviourChange(
            "live sources",
            "a crash can lose a second of samples or QoS 0 messages. To commit at once, add `every=0s` to the target.",
            units(affected.delays_commits),
        ),
        BehaviourChange(
            "HTTP stages",
            "HTTP 303 is success and 409 is a dead letter. To retry them, add `retry=303,409`.",
            units(lambda unit: uses_default(unit, "to", "retry")),
        ),
        BehaviourChange(
            "HTTP stages",
            "the eleventh rejected record in a row is an outage. To dead-letter more, raise `rejections`.",
            units(lambda unit: uses_default(unit, "to", "rejections")),
        ),
        BehaviourChange(
            "HTTP stages",
            "a poller follows links to further pages. To read only the first, add `next=none`.",
            units(lambda unit: uses_default(unit, "from", "next")),
        ),
        BehaviourChange(
            "HTTP stages",
            "webhook records have the request's query in the header `http.query`.",
            units(lambda unit: has_end(unit, "from", lambda source: source.check_listen)),
        ),
        BehaviourChange(
            "Modbus",
            "a request spans up to 20 unused addresses. To read only declared ones, add `gap=0`.",
            units(lambda unit: uses_default(unit, "from", "gap")),
        ),
        BehaviourChange(
            "MQTT stages",
            "messages that are repeated after a lost connection raise an incident.",
            units(lambda unit: has_end(unit, "from", lambda source: "qos" in source.options)),
        ),
        BehaviourChange(
            "stages",
            "built-in stages share a process and a CPU core. To separate one, set `own_process: true`.",
            units(affected.may_share_worker),
        ),
        BehaviourChange(
            "schemas",
            "records that violate the target's schema are dead letters in Kafka too.",
            affected.writers_of_refusing_topics,
        ),
        BehaviourChange(
            "retention",
            "unread records outlast seven days, and a full disk trims consumed ones. To opt out, set `retention`.",
            affected.topics_with_default_retention,
        ),
        BehaviourChange(
            "schedules",
            "catch-up runs wait up to five minutes for a stable clock, and an unconfirmed clock step skips runs.",
            units(lambda unit: any(isinstance(trigger, Cron) for trigger in unit.triggers)),
        ),
        BehaviourChange(
            "other users",
            "units of another user cannot delete, truncate or reconfigure topics.",
            units(lambda unit: unit.user and unit.uses_topics),
        ),
        BehaviourChange(
            "volumes",
            "`expire` also deletes empty directories. Create a directory before each write to it.",
            units(lambda unit: any(volume.expire_s for volume in unit.volumes)),
        ),
        BehaviourChange(
            "`proxy`",
            "the proxy buffers responses, replaces forwarding headers and logs requests. A single instance with a "
            "volume or `${data_dir}` stops before its successor starts, unless it has `overlap: true`.",
            units(lambda unit: unit.proxy),
        ),
        BehaviourChange(
            "`proxy`",
            "all forwarding headers of a published service are replaced.",
            units(lambda unit: unit.publish and unit.publish.name),
        ),
        BehaviourChange(
            "containers", "an image's unmounted VOLUME persists and is backed up.", units(lambda unit: unit.container)
        ),
        BehaviourChange(
            "`limits.pids`",
            "a run that was denied a process fails, even if it exits with status 0.",
            units(lambda unit: unit.resources and unit.resources.pids),
        ),
        BehaviourChange(
            "`hw service exec`",
            "`hw service exec` runs in the current directory. For the recipe's directory, use `hw exec`.",
            units(lambda unit: unit.provides),
        ),
        BehaviourChange(
            "conditions",
            "data without a backup for two days fails `hw health`. For disposable data, set `data: {backup: false}`.",
            units(lambda unit: unit.data and unit.data.backup),
        ),
    ),
    "0.4.0": (
        BehaviourChange(
            "comparisons",
            "numeric strings such as `08` are compared as numbers. For text, declare the field in `fields`.",
            affected.queries(affected.compares),
        ),
        BehaviourChange(
            "rules",
            "a rule ignores a record that is older than the newest of its key. Give each device its own key.",
            units(affected.has_threshold),
        ),
        BehaviourChange(
            "stopped rules",
            "the open alarms of a stopped rule have reminders and fail `hw status --strict`. Silence them.",
            units(affected.is_alert_rule),
        ),
        BehaviourChange(
            "lookups",
            "a record that finds no row reloads the lookup, which can delay it. Prefer `join … on` to a subquery.",
            units(lambda unit: unit.stage and unit.stage.lookups),
        ),
        BehaviourChange(
            "replica keys",
            "updates and deletes find a row by the source's primary key. Add that key to the table.",
            affected.replicas(),
        ),
        BehaviourChange(
            "replica filters",
            "a row that ceases to match the query is deleted. To keep it, add `truncate=false`.",
            affected.replicas(affected.deletes_filtered_rows),
        ),
        BehaviourChange(
            "replica snapshots",
            "a table that the stage created gets the source's column types. To choose them, create it yourself.",
            affected.replicas(),
        ),
        BehaviourChange(
            "live sources",
            "batches are compressed with gzip. To opt out, add `compression=none` to the target.",
            units(lambda unit: affected.has_live_source(unit) and uses_default(unit, "to", "compression")),
        ),
        BehaviourChange(
            "missed input",
            "missed input fails `hw status --strict`. For a slow device, raise `every`.",
            units(affected.has_live_source),
        ),
        BehaviourChange(
            "blocked stages",
            "a stage raises no alert of its own while its broker, the store or a service that it needs has one.",
            units(lambda unit: unit.stage),
        ),
        BehaviourChange(
            "backups",
            "off-site backups hold the whole directory of platform.yaml. List large files in `backup.exclude`.",
            units(affected.is_offsite_backup),
        ),
        BehaviourChange(
            "clusters",
            "in a cluster, a server without `alerts.to` sends its alerts to the destinations of the others.",
            platform_if(lambda platform: platform.units and not platform.alerts.to),
        ),
        BehaviourChange(
            "deployment plans",
            "a node that lacks one of the two releases reports no `waves`. Deploy from a node that runs the app.",
            units(lambda unit: unit.node),
        ),
        BehaviourChange(
            "PID 1",
            "as PID 1 of a container, `hw up` prints the output of units and stops the platform on SIGTERM.",
            platform_if(lambda platform: platform.units),
        ),
        BehaviourChange(
            "Python 3.9 and 3.10",
            "a program that imports only `headworks.unit` does not get the packages of Headworks. If it needs them, "
            "start it with `python`.",
            units(affected.runs_old_python),
        ),
        BehaviourChange(
            "bundle and package",
            "the bundle and the package run Python 3.13. If you switch to one of them, reinstall the plugin.",
            units(affected.has_plugin),
        ),
    ),
    "0.5.0": (
        BehaviourChange(
            "rules",
            "a rule also judges the readings of a device whose clock is slow, frozen or was set back.",
            units(affected.has_threshold),
        ),
        BehaviourChange(
            "missing limits",
            "an alarm ends when the comparison that raised it is false, and a key without a limit raises a warning.",
            units(affected.has_threshold),
        ),
        BehaviourChange(
            "alarms",
            "each violation of a rule needs its own acknowledgement and message. Without `message`, the text is a "
            "sentence.",
            units(affected.is_alert_rule),
            edition=2,
            before="a violation within `alerts.after` of the last one keeps its acknowledgement and sends no message. "
            "Without `message`, the text quotes the record.",
        ),
        BehaviourChange(
            "device clocks",
            "a device clock that is off by over a minute raises a warning. Correct the clock or its time zone.",
            units(affected.reads_device_times),
        ),
        BehaviourChange(
            "OPC UA",
            "variables that the server's limits used to hide arrive, and a limit that loses data raises a warning.",
            units(lambda unit: has_end(unit, "from", lambda source: "subtree" in source.options)),
        ),
        BehaviourChange(
            "pagers",
            "PagerDuty and Opsgenie get one incident per alert. Resolve those that are open now by hand.",
            platform_if(lambda platform: any(url.startswith("apprise:") for url in platform.alerts.to)),
        ),
        BehaviourChange(
            "redrives",
            "archives, queries and charts omit the copies that `hw topic redrive` appends for another reader.",
            units(affected.archives_topic),
        ),
        BehaviourChange(
            "recomputes",
            "a recompute reads the archive where the topic is incomplete, and needs `--force` for a gap.",
            units(affected.archives_topic),
        ),
        BehaviourChange(
            "counters",
            "`counter_delta` reports each guess, without an alert. If a counter is reset, add the argument 'resets'.",
            units(lambda unit: affected.query_matches(unit, r"\bcounter_delta\b")),
        ),
        BehaviourChange(
            "time-weighted means",
            "a stage reports the windows that `time_weighted_avg` skips, without an alert. For totals, use a report.",
            units(lambda unit: affected.query_matches(unit, r"\btime_weighted_avg\b")),
        ),
        BehaviourChange(
            "spreadsheet errors",
            "the next apply or deployment refuses a list with a value such as `#N/A` in a setting.",
            units(affected.has_lists),
        ),
        BehaviourChange(
            "device alerts",
            "each failed device or gateway of a list raises its own alert, instead of one `stage-warning:` for all.",
            units(affected.reads_devices),
        ),
        BehaviourChange(
            "lists",
            "vendors' titles such as `Multiplier` apply in every device list, and an ambiguous column is an error.",
            units(affected.has_lists),
            edition=2,
            before="a device list that 0.4.0 accepted keeps its meaning, and an ambiguous column is a warning.",
        ),
        BehaviourChange(
            "stale devices",
            "a device that is overdue by its learned interval raises an alert.",
            units(affected.learns_intervals),
            edition=2,
            before="it is shown as stale, but only `device_interval` or a rule with `silent_for` raises an alert.",
        ),
        BehaviourChange(
            "lost readings",
            "a release is rolled back if a source that delivered good readings no longer does.",
            platform_if(affected.has_app_with_live_source),
            edition=2,
            before="a deployment warns if a source that delivered good readings no longer does.",
        ),
        BehaviourChange(
            "missing secrets",
            "on an edge node, a missing secret blocks only the units that use it, unless they are already running.",
            platform_if(affected.has_app_with_secrets),
            edition=2,
            before="an edge node that lacks a secret of an app does not install its release.",
        ),
        BehaviourChange(
            "node variables",
            "a label is quoted in the SQL and the addresses of a stage, and must be a number outside quotes.",
            units(affected.has_label_in_stage),
            edition=2,
            before="a label is inserted unchanged into the SQL and the addresses of a stage.",
        ),
        BehaviourChange(
            "division",
            "`/` keeps the remainder in stages, rules and converters, so `7 / 2` is 3.5. For 3, write `7 // 2`.",
            affected.queries(divides),
            edition=2,
            before="`/` truncates the quotient of two integers, so `7 / 2` is 3.",
        ),
        BehaviourChange(
            "odd values",
            "in archives and queries, a value such as `OVER` in a numeric field goes to the column `FIELD_text`.",
            units(lambda unit: has_end(unit, "to", lambda target: target.archive)),
            edition=2,
            before="in archives and queries, a value such as `OVER` turns a numeric column into a string.",
        ),
        BehaviourChange(
            "time zone",
            "queries, `--from` and exports use the `zone` of platform.yaml.",
            platform_if(lambda platform: platform.zone != "UTC"),
            edition=2,
            before="queries, `--from` and exports ignore the `zone` of platform.yaml.",
        ),
        BehaviourChange(
            "plans",
            "`hw plan` and `hw deploy --plan` fail if the plan cannot be applied.",
            platform_if(lambda _: True),
            edition=2,
            before="`hw plan` and `hw deploy --plan` only warn if the plan cannot be applied.",
        ),
    ),
    "0.6.0": (
        BehaviourChange(
            "stopped controllers",
            "the values of a stopped or faulted controller are bad. To store them, add `accept=stopped`.",
            units(lambda unit: has_end(unit, "from", lambda source: "slot" in source.options, unless="accept")),
        ),
        BehaviourChange(
            "BACnet",
            "stages queue their requests for each network, and no other program can share their `local_port`.",
            units(lambda unit: has_end(unit, "from", lambda source: "local_port" in source.options)),
        ),
        BehaviourChange(
            "device alerts",
            "in version 1, the failed devices of a list also produce the events of `stage-warning:UNIT`.",
            units(lambda unit: affected.reads_devices(unit) and unit.stage and unit.stage.edition == 1),
        ),
        BehaviourChange(
            "late records",
            "an import of old rows raises no alarm, and one late record raises none until its device is overdue.",
            units(affected.has_threshold),
        ),
        BehaviourChange(
            "deployments",
            "a wait for readings that can only warn ends at `--timeout` with that warning, instead of status 124.",
            platform_if(affected.has_app_with_live_source),
        ),
        BehaviourChange(
            "coverage",
            "reports no longer count the time in which a source was not collecting.",
            platform_if(lambda platform: platform.reports),
        ),
        BehaviourChange(
            "invalid readings",
            "bad quality in any spelling, text in a numeric field and outage markers end a value in reports.",
            platform_if(lambda platform: platform.reports),
        ),
        BehaviourChange(
            "counters",
            "a report compares each step of a counter with its pace, also with `rollover` or `resets`.",
            platform_if(affected.reports_increase),
        ),
        BehaviourChange(
            "retention",
            "an archive of devices keeps the last state of each when its rows expire.",
            units(affected.has_expiring_archive),
        ),
        BehaviourChange(
            "current values",
            "a rule judges the current value of each device when it starts, and no invalid reading ends its alarm.",
            units(affected.is_alert_rule),
        ),
        BehaviourChange(
            "device states",
            "a retained message is stale, and an MQTT or HTTP device with invalid readings raises an alert.",
            units(affected.learns_intervals),
        ),
        BehaviourChange(
            "smoke tests",
            "a service that does not run during its deployment is tested at its first start, and can roll it back.",
            units(affected.has_smoke_tests),
        ),
        BehaviourChange(
            "failed releases",
            "after an automatic rollback, a stage processes the rejected release's records again, or reports them.",
            platform_if(affected.has_app_with_stage),
        ),
        BehaviourChange(
            "bundle and package",
            "the bundle and the package run Python 3.15. With them, reinstall plugins and packages added to `python`.",
            lambda platform: affected.python_programs(platform) + units(affected.has_plugin)(platform),
        ),
        BehaviourChange(
            "protocol libraries",
            "`python` has asyncua 3, pymodbus 3.17 and bacpypes3 0.2. If the program imports one, check it.",
            affected.python_programs,
        ),
    ),
    "0.7.0": (
        BehaviourChange(
            "encodings",
            "text is read as UTF-8. For other files, add an option such as `encoding=windows-1252` to the address.",
            units(affected.reads_text_without_encoding),
        ),
    ),
}
EDITION_CHANGES = tuple(change for changes in CHANGES.values() for change in changes if change.edition > 1)
