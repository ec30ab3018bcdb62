"""The schema of releases: a unit's `upgrade:`, and the keys of `app.yaml` that only `hw deploy` uses.

An included `app.yaml` may also have these keys.

Read next: `core/releases/upgrades.py`, `operations/releases/preparation.py`.
"""

from typing import Annotated, Literal

from pydantic import Field

from headworks.config.schema.field_types import Boolean, Command, Commands, Constant, Duration, Integer, Text, one_of
from headworks.config.schema.section import Section, one_or_many


class SmokeTest(Section):
    """A smoke test that each new run must pass. Set exactly one of `http`, `tcp`, `exec`, `log`, `sql` and `jmx`."""

    http: Text | None = Field(default=None, description="URL that must return a 2xx or 3xx status.")
    tcp: Text | None = Field(default=None, description="Port (or `host:port`) that must accept connections.")
    exec: Command | None = Field(default=None, description="Command that must exit with status 0.")
    log: Text | None = Field(default=None, description="Regular expression that a line of the run's output must match.")
    sql: Text | None = Field(default=None, description="Read-only query whose first value must be neither 0 nor false.")
    jmx: Text | None = Field(
        default=None,
        description="MBean attribute or parameterless operation whose value must be neither 0 nor false, such as "
        "`com.example:type=Orders#selfTest`. Requires `java`.",
    )
    address: Text | None = Field(
        default=None,
        description="For `sql`: `service:NAME`, `sqlite:FILE` or `postgresql://…`. For `jmx`: the port, or "
        "`USER:PASSWORD@HOST:PORT`.",
    )
    expect: Text | None = Field(default=None, description="For `sql` and `jmx`: the expected value.")
    every: Duration = Field(default=1.0, description="Interval between attempts.")
    timeout: Duration = Field(default=5.0, description="Timeout for each attempt.")
    failures: Integer = Field(
        default=3, ge=1, le=1000, description="Number of failed attempts after which the test fails."
    )
    status: Integer | None = Field(
        default=None, ge=100, le=599, description="For `http`: accept only this status code."
    )
    headers: dict[str, Text] = Field(default={}, description="For `http`: request headers, such as `Host`.")


class Upgrade(Section):
    """Controls the rolling update of a unit when a new release of its app is deployed. Deployed apps only."""

    sequence: Integer | None = Field(
        default=None,
        ge=0,
        le=1000,
        description="Update order. Lower numbers go first, and units with equal numbers are updated together. A task "
        "with `upgrade` is a release task: it runs once at its position and must succeed for the deployment "
        "to continue. Default: 0 for release tasks; all other units follow them, unless a task depends on "
        "the unit.",
    )
    smoke: list[SmokeTest] = Field(
        default=[], description="Smoke tests for each new run. If one fails, the deployment is rolled back."
    )
    healthy_for: Duration = Field(
        default=5.0, description="How long a new run must be ready before the next instance is replaced."
    )
    deadline: Duration = Field(
        default=300.0,
        description="Roll back if the unit is not healthy this long after its old run has ended. A task's `timeout`, "
        "`ready.within` and `healthy_for` extend the default.",
    )
    surge: Integer = Field(
        default=0,
        ge=0,
        le=100,
        description="Number of extra instances of the new release to run while the old instances are replaced. "
        "Requires `instances`.",
    )
    files: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="Files that the unit uses, such as `[feed.py, lib/]`. A release that changes none of them does not "
        "restart the unit. Default: all files.",
    )
    restart: Boolean = Field(
        default=True,
        description="If `false`, a deployment does not restart the service. It uses the new release from its next "
        "start.",
    )
    on_failure: Annotated[Literal["rollback", "pause"], one_of] = Field(
        default="rollback",
        description="Action when the update fails. `pause` waits for `hw upgrade APP --resume` or `--cancel` instead "
        "of rolling back.",
    )
    require_readings: Boolean | None = Field(
        default=None,
        description="For a stage with a live source: a release fails if the source loses its good readings. "
        "`false` skips the check. Default: `true`.",
    )


class ReleaseSettings(Section):
    """How a release of an app is built, tested and kept."""

    release: Constant | None = Field(
        default=None,
        description="Name of the release, such as `1.4`. Default: the Git tag, artifact name or commit.",
    )
    build: Commands = Field(
        default=[],
        description="Commands that build the release in its directory, such as `[[python3, -m, venv, .venv], [pip, "
        "install, -r, requirements.txt]]`. The build stops at the first failure.",
    )
    build_env: dict[str, Text] = Field(
        default={},
        description="Environment variables for `build` and `test` commands. Values can contain variables and "
        "`${secret:name}`; secrets are redacted in the build log.",
    )
    test: Commands = Field(default=[], description="Commands that must succeed before the release is deployed.")
    shared: Annotated[list[Constant], one_or_many] = Field(
        default=[],
        description="Files and directories (`uploads/`) that persist across releases. Each is a symlink into "
        "`${data_dir}`; the source's own content at that path is omitted.",
    )
    per_node_files: Boolean = Field(
        default=False,
        description="Confirms that each node has its own copy of `shared` and `${data_dir}`. Without it, an app that "
        "would divide these files among several nodes is refused.",
    )
    skip_ignored: Boolean = Field(
        default=True,
        description="Whether `hw deploy DIRECTORY` omits the files that Git ignores, such as `.env`. Only in "
        "app.yaml itself.",
    )
    keep: Integer = Field(
        default=3,
        ge=2,
        le=1000,
        description="Number of releases to keep, including the active one. Older releases are removed.",
    )
