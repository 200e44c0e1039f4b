"""Thousands of receivers on loopback ports, in one thread."""

import asyncio
import json
import re
import ssl
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial


@dataclass
class CrowdReceiver:
    # It keeps the connection open afterwards, so an incomplete response hangs.
    response: bytes
    tls: ssl.SSLContext | None
    url: str = ""
    # The member `n` of each request's body, in the order of arrival.
    received: list[int] = field(default_factory=list)


class Crowd:
    def __init__(self) -> None:
        self.connections = 0
        self.connections_max = 0
        self.servers: list[asyncio.Server] = []

    async def listen(self, receivers: Sequence[CrowdReceiver]) -> None:
        for receiver in receivers:
            server = await asyncio.start_server(partial(self.serve, receiver), "127.0.0.1", 0, ssl=receiver.tls)
            self.servers.append(server)
            scheme = "https" if receiver.tls else "http"
            receiver.url = f"{scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}/"

    async def serve(self, receiver: CrowdReceiver, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self.connections_max = max(self.connections_max, self.connections)
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                (length,) = re.findall(rb"(?i)content-length: (\d+)", head)
                receiver.received.append(json.loads(await reader.readexactly(int(length)))["n"])
                writer.write(receiver.response)
        self.connections -= 1


@contextmanager
def listening(receivers: Sequence[CrowdReceiver]) -> Iterator[Crowd]:
    """Gives each receiver its URL."""
    crowd = Crowd()
    with asyncio.Runner() as runner:
        runner.run(crowd.listen(receivers))
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        try:
            yield crowd
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            for server in crowd.servers:
                server.close()
