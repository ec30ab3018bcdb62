"""The kinds of events in the platform's history, with their descriptions for docs/reference/events.md.

A kind is a stable identifier: add new ones, but never change a meaning. Run `scripts/generate.py` afterwards.
"""

UNIT_EVENTS = {
    "RunStarted": "The process started. For a deployed app, `data` includes the `release`.",
    "RunReady": "The run passed its readiness check.",
    "RunEnded": (
        "The run exited successfully. With `skipped` in `data`, nothing was executed because the task has `skip: "
        "true`. Set `restart: always` if a service should keep running."
    ),
    "RunFailed": (
        "The run exited with an error, was killed by a signal or did not become ready in time. `retried` in `data` "
        "means that the task will be retried. Check `hw logs NAME --previous`. `hw run NAME --again RUN` reprocesses "
        "its records or files."
    ),
    "RunStopping": "The run is being stopped or is shutting down on its own.",
    "RunReloading": "The run is reloading its configuration.",
    "RunStopped": "The run was stopped.",
    "StopEscalated": (
        "The run was killed after its grace period expired. Handle the stop signal, or increase `stop: {grace: …}`."
    ),
    "StopCommandFailed": (
        "`stop: {command: …}` failed or did not stop the run in time, so the stop signal was sent. Check the command's"
        " output in `hw logs NAME --previous`."
    ),
    "RunDegraded": "The health check failed.",
    "RunRecovered": "The health check is passing again.",
    "WatchdogMissed": (
        "The run did not send `WATCHDOG=1` in time and is being restarted. Look for the hang in `hw logs NAME "
        "--previous`."
    ),
    "Waiting": "A start is waiting for a dependency, a pool slot or a backoff delay.",
    "LimitReached": (
        "Failures exceeded `restart: {intensity: …}`, so restarts are throttled. Check `hw logs NAME`, fix the cause "
        "and run `hw restart NAME`."
    ),
    "GaveUp": "The unit will not be restarted again. Fix the cause and run `hw start NAME`.",
    "StartSkipped": "A dependency has failed or is stopped. The unit starts automatically when it recovers.",
    "StartDropped": "A pending start timed out or was cancelled. Use `hw run NAME` if the run is still needed.",
    "UnitRemoved": "The unit was removed from the configuration and its last run has ended.",
    "FilesIgnored": (
        "Files in `watch:` changed more often than `restart: {intensity: …}` allows, so the change was ignored. "
        "Exclude files that the service writes. `hw restart NAME` picks up the change."
    ),
    "SignalFailed": "The signal for `hw reload` could not be delivered. Retry, or run `hw restart NAME`.",
}

SCHEDULE_EVENTS = {
    "ScheduleFired": "A scheduled run was started or queued.",
    "ScheduleSkipped": (
        "A scheduled run was skipped. Use `hw run NAME` if it is still needed, and review `overlap:` and `missed:`."
    ),
    "FinishMissed": "A task missed its `finish_by:` deadline. Use `hw run NAME` if it has not started.",
    "FinishedLate": "A task finished after its deadline.",
    "DataFired": "New records or files triggered a run.",
    "TopicReplaced": (
        "The trigger's topic was replaced or ends before the saved offset. The message gives the new offset. Expected "
        "after moving records or restoring a backup. Records that are read again trigger new runs."
    ),
    "DataMissing": "No data arrived within `absent:`, which triggered a run. Check the producer.",
    "TriggersPaused": "Triggers are paused; the unit can only be started manually. Undo with `hw resume NAME`.",
    "TriggersResumed": "Triggers are active again.",
}

REQUEST_EVENTS = {
    "Requested": "A user or program requested a change.",
    "RequestDone": "The request completed.",
    "RequestFailed": "The request failed. Run `hw requests`.",
    "RequestCut": (
        "The request was dropped to break a loop of requests triggering each other. Find the loop with `hw requests "
        "--tree` and fix the trigger."
    ),
    "Changed": (
        "Somebody made a change that has no kind of its own, such as setting a secret. `hw events --changes` lists "
        "[all changes](../deployment/changes.md#find-out-who-changed-what) with their details."
    ),
    "ChangeFailed": (
        "A change was refused, failed or was interrupted. It appears only among the changes, and triggers no task."
    ),
    "ConfigApplied": "A new configuration took effect.",
    "GroupMoved": (
        "A user reset a consumer group's offsets. The message gives the old and new offsets. Undo with `hw topic "
        "reset`."
    ),
}

DEPLOYMENT_EVENTS = {
    "UpgradeStarted": "A rolling update started. The message gives the old and new releases.",
    "UpgradeWave": "The next wave of units is being updated.",
    "UpgradeDone": "All units run the new release.",
    "UpgradeFailed": (
        "The new release failed and is being rolled back. `reason` in `data` is the failed check's message. Fix the "
        "app and deploy again."
    ),
    "FirstRunPassed": "A service that did not run during its deployment has passed its smoke tests.",
    "FirstRunFailed": (
        "A service that did not run during its deployment has failed its checks. `reason` in `data` is the message."
    ),
    "RolledBack": "All units run the previous release again.",
    "ReleasesPruned": "Releases beyond `keep:` were deleted. `removed` in `data` lists them.",
    "UpgradePaused": "The update is paused. Run `hw upgrade APP --resume` or `--cancel`.",
    "UpgradeResumed": "The update resumed.",
}

PLATFORM_EVENTS = {
    "PlatformStarted": (
        "The platform started after `hw down` or a reboot. After an unclean shutdown, such as a power cut, "
        "`lost_runs` in `data` counts the interrupted runs, whose last output may be missing."
    ),
    "ShutdownBegan": "An orderly shutdown of all units started.",
    "RecordsArchived": "Old events and completed requests were rotated out. Undo with `hw rotate-events --restore`.",
    "BootLost": (
        "The boot process is not responding. Units keep running, but cannot be started or stopped. Run `hw up`. The "
        "new boot process adopts the running units."
    ),
    "ClockSet": "The system clock jumped, and schedules were recalculated. If this recurs, check time synchronization.",
}

HEALTH_EVENTS = {
    "HealthDegraded": "A component works but needs attention.",
    "HealthFailed": "A component has failed or is about to.",
    "HealthRecovered": "A component is healthy again.",
    "HealthUnknown": "A component's state cannot be determined.",
    "ShareApplied": "This node's assignment changed: an instance of a cluster app moved to or from it.",
    "ShareRefused": (
        "This node rejected its assignment because the cluster store was lost or restored, or contains data from a "
        "newer version. Its units keep running. Run `hw node accept` if the store is correct."
    ),
    "StoreMoved": "The [cluster store](../clusters/store.md) moved to a new address.",
    "LeaseLost": (
        "This node lost a unit's [lease](../clusters/placement.md#singleton-services) and can no longer start it. A "
        "singleton is killed. If the unit does not fail over, check the first node with `hw node ls`."
    ),
    "TaskMoved": "A task moved to this node. The message gives the previous node.",
    "ReleasesRebuilt": "A release is stale or corrupt, or its rebuild has finished.",
    "DiskCleaned": (
        "Old data was removed to stay under `disk_limit`. Run [`hw disk`](../operations/disk-space.md#overall-limit)."
    ),
}

ALERT_EVENTS = {
    "AlertRaised": (
        "A problem has lasted for `alerts: {after: …}`, or a unit has failed permanently. Acknowledge it with `hw alert"
        " ack NAME`."
    ),
    "AlertRepeated": "The alert is still open and unacknowledged, or its silence has ended.",
    "AlertTaken": "The alert was acknowledged, or the acknowledgement was withdrawn.",
    "AlertSolved": "The problem has been absent for `alerts: {after: …}`.",
    "QuietAlertRaised": (
        "An alert began during a [silence](../operations/alerts.md#silences), or beyond the first 20 keys of a rule. "
        "`AlertRaised` follows once neither applies."
    ),
    "QuietAlertTaken": "Such an alert was acknowledged.",
    "QuietAlertSolved": "Such an alert was resolved.",
    "SilenceAdded": "An operator created a silence.",
    "SilenceEnded": "An operator ended a silence early.",
    "DeviceRetired": "An operator [retired a device](../operations/alerts.md#retire-a-device).",
}

HISTORY_KINDS = tuple(
    UNIT_EVENTS | SCHEDULE_EVENTS | REQUEST_EVENTS | DEPLOYMENT_EVENTS | PLATFORM_EVENTS | HEALTH_EVENTS | ALERT_EVENTS
)
