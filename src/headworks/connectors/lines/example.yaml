# Follows the CSV files of a logger in the directory of this file.
#   hw up example.yaml -d
#   printf 'time,level\n2027-01-05T12:00:00Z,1.5\n' >> tank-2027-01-05.csv
#   hw topic tail readings
platform: lines-example
stages:
  logger:
    from: file:tank-*.csv
    fields: {time: time, level: float}
    to: readings
