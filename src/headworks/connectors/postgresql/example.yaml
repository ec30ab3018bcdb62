# Stores a topic in a table of the database `plant`, and captures its changes.
# The server needs wal_level=logical and a limit such as max_slot_wal_keep_size=10GB.
#   hw up example.yaml -d
#   hw topic produce readings '{"id": 1, "level": 1.5}'
#   hw topic tail -f copies
platform: postgresql-example
topics:
  readings: {}
stages:
  store:
    from: readings
    to: postgresql://postgres@127.0.0.1:5432/plant?table=readings&upsert=id
  capture:
    from: postgresql://postgres@127.0.0.1:5432/plant?table=readings&capture=changes
    to: copies
