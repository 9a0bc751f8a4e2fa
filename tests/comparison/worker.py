"""One worker of an application. It has a separate health port, as in a container."""

import os
import socket
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from harness import kill, spawn

FLAGS = ["--vt=10s", "--drain-timeout=5m", "--verbose"]


class Worker:
    def __init__(self, name: str, command: list[str], directory: Path, variables: dict[str, str]) -> None:
        self.name = name
        self.is_stopped = False
        # A socket that never listens keeps the port from other tests, and still lets the application bind it.
        self.reservation = socket.socket()
        self.reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reservation.bind(("127.0.0.1", 0))
        self.port: int = self.reservation.getsockname()[1]
        environment = os.environ | variables | {"APP_PORT": str(self.port)}
        self.process = spawn(command + FLAGS, directory / f"{name}.log", environment)

    def answers(self) -> bool:
        with suppress(OSError, HTTPException), closing(HTTPConnection("127.0.0.1", self.port, timeout=5)) as connection:
            connection.request("GET", "/")
            return connection.getresponse().status == 200
        return False

    def terminate(self) -> None:
        self.is_stopped = True
        self.process.terminate()

    def kill(self) -> None:
        self.is_stopped = True
        kill(self.process)
        self.reservation.close()
