"""The shop: GET returns its release, and POST stores an order before it responds."""

import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from headworks.unit import topics


class Shop(BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(os.environ["SHOP_RELEASE"].encode())

    def do_POST(self):
        topics.write("orders", json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.respond(b"stored")

    def respond(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        """Suppress the access log."""


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Shop).serve_forever()
