# Fewer disk writes, for a station on an SD card: `hw up . -f flash.yaml`.
# A crash or power cut can then lose the last ten seconds of readings.

commit_interval: 10s
