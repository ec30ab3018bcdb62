app: front
build: [npm, ci]
services:
  web:
    command: [npm, start]
    env: {SHOP_URL: "http://127.0.0.1:8000"}
    proxy: 3000
    ready: {http: /health}
    upgrade: {smoke: [{http: /}]}
