"""The --url receiver for the table. It prints its address."""

import json
import select
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

STATUSES = {"success": 200, "deferral": 429, "error": 500, "delay": 503}


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        job = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        path = Path(job["path"])
        path.with_suffix(".started").touch()
        while not path.with_suffix(".end").exists():
            # The connection becomes readable when the worker closes it.
            if select.select([self.connection], [], [], 0)[0]:
                path.with_suffix(".cancelled").touch()
            time.sleep(0.02)
        path.with_suffix(".ended").touch()
        if job["ending"] == "crash":
            return
        self.send_response(STATUSES[job["ending"]])
        if job["ending"] in ("deferral", "delay"):
            self.send_header("Retry-After", "3600")
        self.send_header("Content-Length", "0")
        self.end_headers()


class Server(ThreadingHTTPServer):
    request_queue_size = 64


server = Server(("127.0.0.1", 0), Receiver)
print(f"http://127.0.0.1:{server.server_port}/", flush=True)
server.serve_forever()
