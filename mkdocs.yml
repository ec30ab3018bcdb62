site_name: Headworks
site_dir: build/site
use_directory_urls: false
strict: true
hooks: [scripts/docs_hooks.py]
plugins: [search, offline]

theme:
  name: material
  font: false
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight]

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
  - Get started:
      - installation.md
      - tutorials/first-platform.md
      - tutorials/pipeline.md
      - concepts.md
      - comparison.md
      - guides/migrating.md
  - Run programs:
      - guides/services.md
      - guides/provisioned-services.md
      - guides/third-party-apps.md
      - guides/tasks.md
      - guides/dependencies.md
      - guides/resources.md
      - guides/containers.md
      - guides/unit-api.md
  - Move data:
      - guides/topics.md
      - guides/stages.md
      - guides/cookbook.md
      - guides/pipeline-tests.md
      - guides/recompute.md
      - guides/readings.md
      - guides/modbus.md
      - guides/opcua.md
      - guides/device-lists.md
      - guides/mqtt.md
      - guides/http.md
      - guides/csv.md
      - guides/s3.md
      - guides/query.md
      - guides/history.md
      - guides/replicated-topics.md
      - guides/replicated-postgresql.md
      - guides/external-kafka.md
  - Deploy:
      - guides/web-stack.md
      - guides/deploy.md
      - guides/rolling-updates.md
  - Cluster:
      - guides/cluster.md
      - guides/placement.md
      - guides/machines.md
      - guides/fleets.md
      - guides/high-availability.md
      - guides/edge-nodes.md
  - Operate:
      - guides/console-and-logs.md
      - guides/shift.md
      - guides/monitoring.md
      - guides/volumes.md
      - guides/backup.md
      - guides/cluster-backup.md
      - guides/systemd-and-updates.md
      - guides/security.md
      - guides/team.md
      - guides/changes.md
      - guides/troubleshooting.md
  - Reference:
      - Interfaces:
          - reference/configuration.md
          - reference/command-line.md
          - reference/exit-codes.md
          - reference/api.md
          - reference/channel.md
          - reference/sessions.md
          - reference/console.md
      - Units and apps:
          - reference/units.md
          - reference/scheduling.md
          - reference/time.md
          - reference/apps.md
          - reference/deployments.md
          - reference/recipes.md
          - reference/shipped-recipes.md
          - reference/replicated-services.md
          - reference/service-management.md
          - reference/proxy.md
      - Data:
          - reference/topics.md
          - reference/kafka.md
          - reference/fields.md
          - reference/stage-sql.md
          - reference/stage-state.md
          - reference/alert-rules.md
          - reference/alerts.md
          - reference/stage-windows.md
          - reference/stage-processes.md
          - reference/stage-positions.md
          - reference/connectors.md
          - reference/live-sources.md
          - reference/table-sources.md
          - reference/change-capture.md
          - reference/table-targets.md
          - reference/plugins.md
          - reference/slow-links.md
          - reference/integrations.md
      - Clusters:
          - reference/clusters.md
          - reference/shared-store.md
          - reference/edge-connectivity.md
          - reference/ports.md
          - reference/pgbouncer.md
      - Operations:
          - reference/platforms.md
          - reference/backups.md
          - reference/disk-space.md
          - reference/conditions.md
          - reference/events.md
          - reference/metrics.md
          - reference/secrets.md
          - reference/access.md
          - reference/remote.md
          - reference/outbound.md
      - Migration:
          - reference/compatibility.md
          - reference/third-party.md
          - reference/import-formats.md
          - reference/import-keys.md
      - known-flaws.md
      - benchmarks.md
      - CHANGELOG.md
  - Contribute:
      - contributors/index.md
      - CONTRIBUTING.md
      - ARCHITECTURE.md
      - contributors/making-changes.md
      - contributors/mutation-tests.md
      - SECURITY.md
