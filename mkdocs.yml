site_name: Headworks
site_description: >-
  Headworks collects readings from devices, keeps their history, raises alarms and reports totals.
  It also supervises, schedules and deploys the programs around them.
site_dir: build/site
use_directory_urls: false
strict: true
hooks: [scripts/docs_hooks.py]
plugins: [search, offline]

theme:
  name: material
  font: false
  features: [navigation.footer, content.code.copy, search.highlight]

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

# These pages are listed in contributors/index.md.
not_in_nav: |
  /contributors/*/

nav:
  - Overview: index.md
  - Start:
      - installation.md
      - tutorials/first-platform.md
      - tutorials/pipeline.md
      - concepts.md
      - comparison.md
      - checklist.md
  - Guarantees:
      - guarantees.md
      - known-flaws.md
  - Devices:
      - devices/first-chart.md
      - devices/readings.md
      - devices/modbus.md
      - devices/opcua.md
      - devices/s7.md
      - devices/logix.md
      - devices/bacnet.md
      - devices/device-lists.md
      - devices/list-files.md
      - devices/mqtt.md
      - devices/mosquitto.md
      - devices/redis.md
      - devices/http.md
      - devices/files.md
      - devices/csv.md
      - devices/live-sources.md
      - devices/states.md
      - devices/labels.md
      - devices/alert-rules.md
      - devices/trends.md
      - devices/shift.md
      - devices/writes.md
      - devices/telegraf.md
      - devices/drivers.md
  - Topics and history:
      - topics/topics.md
      - topics/retention.md
      - topics/schemas.md
      - topics/kafka-clients.md
      - topics/external-kafka.md
      - topics/replication.md
      - topics/query.md
      - topics/history.md
      - topics/corrections.md
      - topics/reports.md
      - topics/grafana-and-excel.md
  - Pipelines:
      - pipelines/stages.md
      - pipelines/cookbook.md
      - pipelines/sql.md
      - pipelines/state.md
      - pipelines/windows.md
      - pipelines/plugins.md
      - pipelines/tests.md
      - pipelines/recompute.md
      - pipelines/releases.md
      - pipelines/positions.md
      - pipelines/tuning.md
  - Programs:
      - programs/services.md
      - programs/tasks.md
      - programs/schedules.md
      - programs/dependencies.md
      - programs/resources.md
      - programs/containers.md
      - programs/unit-api.md
      - programs/migrating.md
  - Databases:
      - databases/services.md
      - databases/postgresql.md
      - databases/replicated-postgresql.md
      - databases/other-servers.md
      - databases/table-sources.md
      - databases/table-targets.md
      - databases/change-capture.md
  - Deployment:
      - deployment/web-stack.md
      - deployment/apps.md
      - deployment/releases.md
      - deployment/rolling-updates.md
      - deployment/proxy.md
      - deployment/third-party-apps.md
      - deployment/team.md
      - deployment/changes.md
  - Clusters:
      - clusters/setup.md
      - clusters/placement.md
      - clusters/network.md
      - clusters/topics.md
      - clusters/high-availability.md
      - clusters/floating-address.md
      - clusters/replicated-services.md
      - clusters/store.md
      - clusters/external-store.md
      - clusters/pgbouncer.md
      - clusters/edge-nodes.md
      - clusters/fleets.md
      - clusters/machines.md
      - clusters/backup.md
  - Operations:
      - operations/console.md
      - operations/monitoring.md
      - operations/alerts.md
      - operations/episodes.md
      - operations/volumes.md
      - operations/backup.md
      - operations/restore.md
      - operations/backup-hooks.md
      - operations/disk-space.md
      - operations/clocks.md
      - operations/platforms.md
      - operations/updates.md
      - operations/security.md
      - operations/secrets.md
      - operations/outbound.md
      - operations/sessions.md
      - operations/windows-and-macos.md
      - operations/troubleshooting.md
  - Reference:
      - reference/configuration.md
      - reference/fields.md
      - reference/list-columns.md
      - reference/test-files.md
      - reference/connectors.md
      - reference/pipelines.md
      - reference/deployments.md
      - reference/databases.md
      - reference/archives.md
      - reference/signals.md
      - reference/reports.md
      - reference/rules.md
      - reference/command-line.md
      - reference/remote.md
      - reference/exit-codes.md
      - reference/api.md
      - reference/unit-api.md
      - reference/conditions.md
      - reference/events.md
      - reference/metrics.md
      - reference/import-keys.md
      - reference/compatibility.md
      - reference/third-party.md
  - CHANGELOG.md
  - Benchmarks:
      - benchmarks.md
      - contributors/measurements.md
  - Contributors:
      - contributors/index.md
      - CONTRIBUTING.md
      - ARCHITECTURE.md
      - contributors/making-changes.md
      - contributors/mutation-tests.md
      - contributors/recipes.md
      - contributors/internals.md
      - SECURITY.md
