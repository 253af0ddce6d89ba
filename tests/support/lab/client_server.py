"""An application for rehearsals: each HTTP request runs a command, such as `psql -c`.

python client_server.py PORT COMMAND...
"""

import subprocess
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(500 if subprocess.call(sys.argv[2:], stdin=subprocess.DEVNULL) else 204)
        self.end_headers()


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
