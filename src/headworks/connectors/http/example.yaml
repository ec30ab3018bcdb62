# Receives webhooks, polls the HTTP server on port 8000, and posts all records to it.
#   hw up example.yaml -d
#   curl --retry 5 http://127.0.0.1:8417/readings -d '{"level": 1.5}'
platform: http-example
stages:
  receive:
    from: webhook:/readings
    listen: {http: "tcp://127.0.0.1:8417"}
    to: readings
  poll:
    from: http://127.0.0.1:8000/level#every=10s
    to: readings
  forward:
    from: readings
    to: http://127.0.0.1:8000/ingest
