# Stores a topic in an SQLite table, and reads the new rows back.
#   hw up example.yaml -d
#   hw topic produce readings '{"id": 1, "level": 1.5}'
#   hw topic tail -f copies
platform: sqlite-example
topics:
  readings: {}
stages:
  store:
    from: readings
    to: sqlite:plant.db?table=readings&upsert=id
  follow:
    from: sqlite:plant.db?table=readings&by=id
    to: copies
