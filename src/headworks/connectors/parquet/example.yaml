# Archives a topic in Parquet files, and keeps them for a year.
#   hw up example.yaml -d
#   hw topic produce readings '{"level": 1.5}'
#   hw query 'select level from archive'
platform: parquet-example
topics:
  readings: {}
stages:
  archive:
    data: true
    from: readings
    to: parquet:${data_dir}/history/?every=5s&merge=daily&retention=365d  # the default is a file per hour
