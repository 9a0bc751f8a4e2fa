"""A proxy that makes a server distant."""

import asyncio
import threading
from contextlib import suppress

import stage


class DelayingProxy:
    """Delays the server's responses, and counts the requests that follow one."""

    def __init__(self, server: stage.Server, seconds: float) -> None:
        self.path = server.folder / ".s.PGSQL.5432"
        self.seconds = seconds
        self.round_trips = 0
        # The loop keeps only weak references to its tasks.
        self.tasks: set[asyncio.Task[object] | None] = set()
        self.loop = asyncio.new_event_loop()
        listener = self.loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1", 0))
        self.port: int = listener.sockets[0].getsockname()[1]
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def url(self, database: str) -> str:
        return f"postgres://postgres@127.0.0.1:{self.port}/{database}?sslmode=disable"

    async def serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self.tasks.add(asyncio.current_task())
        responses, server = await asyncio.open_unix_connection(self.path)
        has_response = asyncio.Event()
        has_response.set()

        async def respond() -> None:
            with suppress(OSError):
                while data := await responses.read(1 << 20):
                    self.loop.call_later(self.seconds, has_response.set)
                    self.loop.call_later(self.seconds, client.write, data)

        responding = asyncio.create_task(respond())
        with suppress(OSError):
            while data := await requests.read(1 << 20):
                self.round_trips += has_response.is_set()
                has_response.clear()
                server.write(data)
        server.close()
        self.loop.call_later(self.seconds, client.close)
        responding.cancel()
