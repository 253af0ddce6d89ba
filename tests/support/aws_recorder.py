"""`aws_recorder.py PORT COMMAND...` runs a command, and prints the access key and session token of
each request that reaches the port meanwhile, as JSON. Every request is refused.
"""

import json
import re
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        key = re.search(r"Credential=(\w+)", self.headers["Authorization"])[1]
        self.server.signers.append([key, self.headers["X-Amz-Security-Token"]])
        self.send_response(403)
        self.end_headers()
        self.wfile.write(b"<Error/>")

    def log_message(self, *_):
        """The command's errors are easier to read without it."""


if __name__ == "__main__":
    with HTTPServer(("127.0.0.1", int(sys.argv[1])), _Handler) as server:
        server.signers = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        subprocess.run(sys.argv[2:], stdout=sys.stderr, check=False)
        print(json.dumps(server.signers))
