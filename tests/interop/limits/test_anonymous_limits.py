"""Anonymous clients that do not read their fetches."""

import os
import select
import time
from contextlib import ExitStack

import pytest
from harness.history import Clone
from harness.limits import MIB, PACK_BYTES_MAX, Route, covers, packet

pytestmark = pytest.mark.limits
CONTENDED_STALL_S = 15
FILES = 128


@covers("Concurrent anonymous fetches")
def test_unread_anonymous_fetches_give_way(api, routes, tmp_path, limit):
    api("POST", "/repositories", {"name": "large"})
    api("PATCH", "/repositories/large", {"public_read": True})
    clone = Clone(tmp_path / "large", f"http://git:{api.token}@127.0.0.1:{api.port}/large.git")
    # More than the buffers of a connection hold, in enough objects to stay a pack that no fetch compresses again.
    for number in range(FILES):
        (clone.directory / f"noise{number}").write_bytes(os.urandom((PACK_BYTES_MAX - MIB // 2) // FILES))
    clone.git("add", "--all")
    clone.git("commit", "--message=Noise")
    clone.git("push", *clone.remotes, "main")
    want = packet(f"want {clone.git('rev-parse', 'main').strip()}\n")
    request = packet("command=fetch\n") + b"0001" + want + packet("done\n") + b"0000"
    route = Route(api.port, "/large.git/git-upload-pack", routes["anonymous fetch"].headers)
    with ExitStack() as stack:
        started = time.monotonic()
        unread = [stack.enter_context(route.begin(request, len(request))) for _ in range(limit)]
        for connection in unread:
            assert connection.recv(1024).startswith(b"HTTP/1.1 200 ")
        waiting = stack.enter_context(route.begin(b"0000", 4))
        assert routes["fetch"].post(b"0000").status == 200
        # On a busy machine, the first client has already stalled for long enough to be aborted.
        assert not select.select([waiting], [], [], 0)[0] or time.monotonic() - started >= CONTENDED_STALL_S
        assert waiting.recv(1024).startswith(b"HTTP/1.1 200 ")
