"""A badly behaved HTTP service on the loopback interface. A scenario sets its attributes while it runs."""

import json
import math
import socket
import threading
import time
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from random import Random
from typing import Any, Self

from errors import CLOSED, HANG, NOT_HTTP, RATE_LIMITED, UNAVAILABLE, Error

FAILURE_RATE = 0.03


@dataclass(frozen=True)
class RateLimit:
    """Allows this many requests in each window. `Retry-After` names the window's end."""

    requests: int
    seconds: int
    as_date: bool = False


@dataclass(frozen=True)
class Answer:
    error: Error | None = None
    body: bytes = b'{"ok": true}'
    retry_after: str | None = None


def canonical(text: str | bytes) -> str:
    """Returns a payload in a form that its passage through jsonb does not change."""
    return json.dumps(json.loads(text, parse_int=float), sort_keys=True)


class Service:
    def __init__(self, seed: int, failure_rate: float = FAILURE_RATE) -> None:
        self.seed = seed
        self.failure_rate = failure_rate
        self.rate_limit: RateLimit | None = None
        # The error of every request, except for the next `spared_ct` ones.
        self.outage: Error | None = None
        self.spared_ct = 0
        # The lasting error of a payload. All dictionaries have canonical payloads as their keys.
        self.bugs: dict[str, Error] = {}

        self.lock = threading.Lock()
        self.history: dict[str, list[Error | None]] = defaultdict(list)
        self.windows: Counter[int] = Counter()
        self.retry_at: dict[str, float] = {}
        # The number of requests that came before the time in `Retry-After`.
        self.early_ct = 0

        # A socket that never listens keeps the port during a restart.
        self.reservation = socket.socket()
        self.reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reservation.bind(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.reservation.getsockname()[1]}/hooks"
        self.listener: Listener | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self.reservation.close()

    def start(self) -> None:
        self.listener = Listener(self)
        threading.Thread(target=self.listener.serve_forever, daemon=True).start()

    def stop(self) -> None:
        """Drops all connections, and refuses new ones."""
        if self.listener:
            self.listener.close()
            self.listener = None

    def answers(self) -> Counter[Error | None]:
        """Counts the answers. None stands for a success."""
        with self.lock:
            return Counter(error for errors in self.history.values() for error in errors)

    def accepted(self) -> Counter[str]:
        with self.lock:
            return +Counter({payload: errors.count(None) for payload, errors in self.history.items()})

    def answer(self, payload: str) -> Answer:
        with self.lock:
            now = time.time()
            self.early_ct += now < self.retry_at.pop(payload, 0)
            # With a generator for each request, a seed does not depend on the order of the jobs.
            random = Random(f"{self.seed} {len(self.history[payload])} {payload}")
            error = self.outage_error() or self.limit_error(now) or self.own_error(payload, random)
            self.history[payload].append(error)
            if error is None:
                return Answer()
            retry_after = self.announce_wait(payload, now) if error == RATE_LIMITED else None
            return Answer(error, error.body(random), retry_after)

    def outage_error(self) -> Error | None:
        if self.spared_ct == 0:
            return self.outage
        self.spared_ct -= 1
        return None

    def limit_error(self, now: float) -> Error | None:
        if self.rate_limit is None:
            return None
        window = int(now // self.rate_limit.seconds)
        self.windows[window] += 1
        return RATE_LIMITED if self.windows[window] > self.rate_limit.requests else None

    def own_error(self, payload: str, random: Random) -> Error | None:
        return UNAVAILABLE if random.random() < self.failure_rate else self.bugs.get(payload)

    def announce_wait(self, payload: str, now: float) -> str:
        end = (now // self.rate_limit.seconds + 1) * self.rate_limit.seconds
        self.retry_at[payload] = end
        return formatdate(end, usegmt=True) if self.rate_limit.as_date else str(math.ceil(end - now))


class Listener(ThreadingHTTPServer):
    """The service's sockets, from a start to the next stop."""

    request_queue_size = 128

    def __init__(self, service: Service) -> None:
        super().__init__(service.reservation.getsockname(), Exchange)
        self.service = service
        self.connections: set[socket.socket] = set()

    def process_request(self, request: socket.socket, client_address: Any) -> None:
        self.connections.add(request)
        super().process_request(request, client_address)

    def close_request(self, request: socket.socket) -> None:
        self.connections.discard(request)
        super().close_request(request)

    def close(self) -> None:
        self.shutdown()
        self.server_close()
        for connection in self.connections.copy():
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class Exchange(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Listener

    def log_message(self, *_: object) -> None:
        pass

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def do_POST(self) -> None:
        length = int(self.headers.get("Content-Length", 0))
        request = self.rfile.read(length)
        if not request or len(request) < length:
            raise ConnectionAbortedError
        answer = self.server.service.answer(canonical(request))
        if answer.error == HANG:
            # This returns when the client gives up.
            self.rfile.read()
        elif answer.error == NOT_HTTP:
            self.wfile.write(b"220 mail.example ESMTP ready\r\n\r\n")
        elif answer.error != CLOSED:
            self.respond(answer)
            return
        self.close_connection = True

    def respond(self, answer: Answer) -> None:
        self.send_response(answer.error.status if answer.error else 200)
        if answer.retry_after:
            self.send_header("Retry-After", answer.retry_after)
        self.send_header("Content-Length", str(len(answer.body)))
        self.end_headers()
        self.wfile.write(answer.body)
