"""An HTTP receiver that is fast enough for backlogs. The first segment of a request's path selects how it responds."""

import asyncio
import re
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

HEAD = re.compile(rb"POST /([^/ ]*)[^ ]* .*?\r\ncontent-length: (\d+)\r\n", re.DOTALL | re.IGNORECASE)
ACCEPTED = b"HTTP/1.1 202 Accepted\r\ncontent-length: 0\r\n\r\n"
# None closes the connection.
FAULTS: dict[str, bytes | None] = {
    **{str(status): b"HTTP/1.1 %d No\r\ncontent-length: 0\r\n\r\n" % status for status in (401, 404, 410, 500, 503)},
    "429": b"HTTP/1.1 429 No\r\nretry-after: 20\r\ncontent-length: 0\r\n\r\n",
    "redirect": b"HTTP/1.1 302 Found\r\nlocation: /\r\ncontent-length: 0\r\n\r\n",
    "garbage": b"SSH-2.0-OpenSSH\r\n",
    "hang": b"",
    "close": None,
}
# Only the start of a body is kept.
BODY_BYTES_MAX = 600


@dataclass
class Arrival:
    time_s: float
    body: bytes


@dataclass
class Sink:
    url: str = ""
    # By the first segment of the path.
    arrivals: dict[str, list[Arrival]] = field(default_factory=lambda: defaultdict(list))


class Connection(asyncio.Protocol):
    def __init__(self, sink: Sink) -> None:
        self.sink = sink
        self.buffer = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.buffer += data
        _, separator, body = self.buffer.partition(b"\r\n\r\n")
        head = HEAD.match(self.buffer)
        if not separator or not head or len(body) < int(head[2]):
            return
        self.buffer = b""
        segment = head[1].decode()
        self.sink.arrivals[segment].append(Arrival(time.time(), body[:BODY_BYTES_MAX]))
        response = FAULTS.get(segment, ACCEPTED)
        if response is None:
            self.transport.abort()
        else:
            self.transport.write(response)


@contextmanager
def start_sink() -> Iterator[Sink]:
    sink, loop = Sink(), asyncio.new_event_loop()
    listener = loop.run_until_complete(loop.create_server(lambda: Connection(sink), "127.0.0.1", 0, backlog=4096))
    sink.url = f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield sink
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        listener.close()
        loop.close()
