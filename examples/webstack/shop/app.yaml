app: shop
secrets: {django_key: generate}
build: [[python3, -m, venv, .venv], [pip, install, -r, requirements.txt]]
env: {SECRET_KEY: "${secret:django_key}", API_TOKEN: "${secret:api_token}"}
services:
  web:
    command: [gunicorn, --no-control-socket, --bind, "127.0.0.1:$PORT", shop.wsgi]
    instances: 2
    bind: [db, cache]
    proxy: 8000
    ready: {http: /health}
    upgrade: {smoke: [{http: /orders}]}
  worker: {command: [celery, -A, shop.celery, worker, -c, "2", -l, info],
           bind: [db, cache], ready: {log: ready\.}, stop: {to: main, grace: 5m}}
tasks:
  migrate: {command: [python, manage.py, migrate], bind: [db], upgrade: {sequence: 1}}
  report: {command: [python, manage.py, report], bind: [db], trigger: {cron: 0 3 * * *}}
