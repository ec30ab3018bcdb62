# Copies a Redis stream into a topic and back into another stream, and polls two hashes.
#   hw up example.yaml -d
#   hw service exec cache -- redis-cli xadd plant '*' id 1 level 1.5
#   hw service exec cache -- redis-cli hset tank:1 level 2.5 pump 1
#   hw topic tail -f readings
platform: redis-example
services:
  cache: {use: redis}
stages:
  collect:
    from: service:cache?stream=plant
    to: readings
  publish:
    from: readings
    to: service:cache?stream=copies&maxlen=100000
  tanks:
    from: service:cache?hash=tank:1,tank:2&every=1s
    fields:
      level: level
      pump: pump bool
    to: tanks
