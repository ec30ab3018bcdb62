"""The workloads of stage_throughput.py in Quix Streams. It runs in its own virtual environment until it is killed.

Topics are written exactly once; its PostgreSQL and file sinks deliver at least once. It has no SQLite sink.
"""

import os
from urllib.parse import urlsplit

from quixstreams import Application
from quixstreams.dataframe.windows import Count, Max, Mean


def run(workload: str, bootstrap: str, target: str, _records: str) -> None:
    app = Application(
        bootstrap,
        consumer_group=f"quix-{os.getpid()}",
        auto_offset_reset="earliest",
        processing_guarantee="exactly-once",
        loglevel="WARNING",
    )
    encoding = "bytes" if workload == "copy" else "json"
    frame = app.dataframe(app.topic("raw", value_deserializer=encoding))
    if workload == "sql":
        frame = frame.filter(lambda row: row["quality"] == "good").apply(
            lambda row: {"n": row["n"], "sensor": row["sensor"], "fahrenheit": row["celsius"] * 1.8 + 32}
        )
    elif workload == "window":
        windows = frame.tumbling_window(60_000).agg(n=Count(), mean=Mean("celsius"), peak=Max("celsius"))
        frame = windows.final(closing_strategy="key")
    if workload == "postgresql":
        from quixstreams.sinks.community.postgresql import PostgreSQLSink

        url = urlsplit(target)
        frame.sink(PostgreSQLSink(url.hostname, url.port, url.path[1:], url.username, "", "readings"))
    elif workload == "parquet":
        from quixstreams.sinks.community.file.local import LocalFileSink

        frame.sink(LocalFileSink(directory=os.path.relpath(target), format="parquet"))
    else:
        frame.to_topic(app.topic(target, value_serializer=encoding))
    app.run()
