"""A proxy that can stop forwarding without closing its connections."""

import socket
import threading
from contextlib import suppress
from pathlib import Path


class Proxy:
    def __init__(self, target: Path) -> None:
        self.target = target
        self.server = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.server.getsockname()[1]
        self.is_silent = False
        self.forwarded: set[socket.socket] = set()
        threading.Thread(target=self.accept, daemon=True).start()

    def silence(self) -> None:
        """Drops all data of the open connections, and of those that are made before `resume`."""
        self.is_silent = True
        self.forwarded.clear()

    def resume(self) -> None:
        self.is_silent = False

    def close(self) -> None:
        self.server.shutdown(socket.SHUT_RDWR)
        self.server.close()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self.server.accept()
                upstream = socket.socket(socket.AF_UNIX)
                upstream.connect(str(self.target))
                if not self.is_silent:
                    self.forwarded |= {client, upstream}
                for ends in ((client, upstream), (upstream, client)):
                    threading.Thread(target=self.forward, args=ends, daemon=True).start()

    def forward(self, source: socket.socket, target: socket.socket) -> None:
        with source, suppress(OSError):
            while data := source.recv(65536):
                if source in self.forwarded:
                    target.sendall(data)
            target.shutdown(socket.SHUT_RDWR)
