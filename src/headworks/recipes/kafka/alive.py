"""The health check of the kafka recipe. The controller answers ApiVersions even without a login or a quorum."""

import os
import socket
import struct
import sys

API_VERSIONS, NO_CLIENT_ID = 18, -1
REQUEST = struct.pack(">hhih", API_VERSIONS, 0, 1, NO_CLIENT_ID)

if __name__ == "__main__":
    try:
        with socket.create_connection(("127.0.0.1", int(os.environ["KAFKA_CONTROLLER_PORT"]))) as connection:
            connection.sendall(struct.pack(">i", len(REQUEST)) + REQUEST)
            if not connection.recv(65536):
                sys.exit("the controller closed the connection")
    except OSError as failure:
        sys.exit(str(failure))
