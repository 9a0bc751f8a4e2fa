"""The socket to the engine. docs/internals/protocol.md specifies the frames."""

import json
import socket
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from queue import SimpleQueue
from typing import Any

Frame = dict[str, Any]


class Channel:
    """Threads serve the socket, so a blocked event loop delays no result and no cancellation."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._socket.settimeout(None)
        self._unsent: deque[str] = deque()
        self._writing = threading.Lock()
        # `False` ends the writer. Unlike an event, this queue is safe in a signal handler.
        self._wake_ups: SimpleQueue[bool] = SimpleQueue()
        self._is_awake = False
        self._writer = threading.Thread(target=self._write, name="vtq-writer", daemon=True)
        self._writer.start()

    def send(self, frame: str) -> None:
        """Queues a frame. Any thread or signal handler may call this."""
        self._unsent.append(frame)
        if not self._is_awake:
            self._is_awake = True
            self._wake_ups.put(True)

    def send_now(self, frame: str) -> None:
        """Returns when the engine can read the frame, even if this process then crashes."""
        self._unsent.append(frame)
        self._flush()

    def receive(self) -> Iterator[list[Frame]]:
        """Yields the frames of each read, until the socket closes. A frame's `payload` is JSON text."""
        pending = bytearray()
        with suppress(ConnectionError):
            while data := self._socket.recv(1 << 16):
                lines, newline, rest = data.rpartition(b"\n")
                if newline:
                    pending += lines
                    yield _parse(pending.decode())
                    pending.clear()
                pending += rest

    def disconnect(self) -> None:
        """Makes the engine exit without waiting for handlers."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.disconnect()
        self._wake_ups.put(False)
        self._writer.join()
        self._socket.close()

    def _write(self) -> None:
        while self._wake_ups.get():
            self._is_awake = False
            self._flush()

    def _flush(self) -> None:
        with self._writing:
            if frames := [self._unsent.popleft() for _ in range(len(self._unsent))]:
                try:
                    self._socket.sendall("\n".join([*frames, ""]).encode())
                except OSError:
                    # The reader reports a closed socket.
                    return


def _parse(text: str) -> list[Frame]:
    parts = [line.partition("\t") for line in text.split("\n")]
    frames: list[Frame] = json.loads(f"[{','.join([part[0] for part in parts])}]")
    for frame, part in zip(frames, parts, strict=True):
        frame["payload"] = part[2]
    return frames
