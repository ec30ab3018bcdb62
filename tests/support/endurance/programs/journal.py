"""A stateful service: POST appends a record's ID to a file. It leaves a marker if two runs share its data directory."""

import fcntl
import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

directory, journal, overlap_marker = map(Path, sys.argv[1:])
try:
    fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
except BlockingIOError:
    overlap_marker.touch()
    raise


class Journal(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.end_headers()

    def do_POST(self):
        record = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with journal.open("a") as file:
            file.write(f"{record['id']}\n")
        self.do_GET()

    def log_message(self, *_):
        """Suppress the access log."""


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Journal).serve_forever()
