# Every documented key, with a value that is not its default.
version: "0.5"
name: plant
extends: base.yaml
log_location: all.log
log_level: debug
log_length: 100
log_format: plain
log_configuration: {no_color: true}
is_strict: true
disable_env_expansion: true
is_tui_disabled: true
ordered_shutdown: true
environment: [A=1]
vars: {B: 2}
env_cmds: {DATE: date}
mcp_server: {port: 8000}
shell: {shell_command: zsh, shell_argument: -c, elevated_shell_command: sudo, elevated_shell_argument: -S}
processes:
  base:
    command: ./base
    availability: {restart: exit_on_failure, exit_on_end: true, exit_on_skipped: true}
  web:
    extends: base
    description: Serves pages
    entrypoint: [./web]
    working_dir: web
    environment: [C=3]
    env_file: web.env
    vars: {D: 4}
    namespace: site
    replicas: 2
    disabled: true
    is_disabled: "true"
    is_foreground: true
    is_daemon: true
    is_tty: true
    is_interactive: true
    is_elevated: true
    is_template_disabled: true
    is_dotenv_disabled: true
    launch_timeout_seconds: 3
    depends_on: {base: {condition: process_completed}}
    availability: {restart: always, backoff_seconds: 2, max_restarts: 5}
    readiness_probe: {http_get: {port: 80}, success_threshold: 2}
    liveness_probe: {exec: {command: ./check}}
    ready_log_line: up
    success_exit_codes: [3]
    shutdown: {command: ./stop, signal: 2, timeout_seconds: 5, parent_only: true, send_keys: q}
    log_location: web.log
    log_configuration: {no_color: true}
    disable_ansi_colors: true
    truncate_log: true
    monitor_for: silence
    monitor_silence_threshold: 5
    watch: {paths: [{path: src}]}
    mcp: {type: tool}
  sweep:
    command: ./sweep
    schedule: {cron: "0 2 * * *", timezone: Europe/Berlin, run_on_start: true, max_concurrent: 2}
  poll:
    command: ./poll
    schedule: {interval: 5m}
