version: 2
app: bank
build: [[python, -m, compileall, -q, bank]]
env:
  DJANGO_SETTINGS_MODULE: bank.settings
  SECRET_KEY: ${secret:postgres}
  PGHOST: 127.0.0.1
  PGPORT: ${db_port}
  PGUSER: postgres
  PGPASSWORD: ${secret:postgres}

tasks:
  migrate:
    command: [python, -m, django, migrate]
    depends_on: [main/db]
    upgrade: {sequence: 1}
  audit:
    command: [python, -m, bank.jobs, audit]
    depends_on: [main/db]
    trigger: {every: 3s}

services:
  web:
    command: [python, -m, gunicorn, --no-control-socket, "django.core.wsgi:get_wsgi_application()"]
    listen: {http: "tcp://127.0.0.1:${web_port}"}
    depends_on: {main/db: ready, migrate: succeeded}
    ready:
      http: http://127.0.0.1:${web_port}/
      headers: {Host: bank.test, X-Forwarded-Proto: https}
      status: 200
      timeout: 20s
    upgrade: {healthy_for: 1s}
  worker:
    command: [python, -m, bank.jobs, worker]
    depends_on: [main/db]
