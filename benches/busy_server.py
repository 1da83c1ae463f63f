"""A web server with a fixed capacity that needs almost no processor time: `busy_server.py PORT CHECK_PATH [--shed]`.

Each request waits for a worker, which then sleeps. A health check waits in the same queue, but takes no time itself.
The queue is limited, so a request gets the status 503 if its client would give up before the answer.
With `--shed`, the queue is short, and a check also gets a 503 while it's full.
"""

import asyncio
import contextlib
import heapq
import sys
import time
from pathlib import Path

WORKERS = 2
# In seconds.
SERVICE_TIME = 0.2
LONGEST_WAIT = 9.5
LONGEST_WAIT_IF_SHEDDING = 0.4
# In requests a second.
CAPACITY = WORKERS / SERVICE_TIME


class Server:
    def __init__(self, check_path: str, is_shedding: bool) -> None:
        self.check_path = check_path.encode()
        self.is_shedding = is_shedding
        # When each worker has finished its queue, as a heap. Booking the time keeps the capacity exact on a busy machine.
        self.free_at = [0.0] * WORKERS

    async def work(self, is_check: bool) -> bytes:
        """Returns the status of the response."""
        now = time.monotonic()
        wait = max(0, self.free_at[0] - now)
        if self.is_shedding and wait > LONGEST_WAIT_IF_SHEDDING:
            return b"503 Service Unavailable"
        if is_check:
            # The time of this file tells the benchmark when the next check is due.
            Path("checks").write_text("passed")
            await asyncio.sleep(wait)
            return b"200 OK"
        if wait > LONGEST_WAIT:
            return b"503 Service Unavailable"

        heapq.heapreplace(self.free_at, now + wait + SERVICE_TIME)
        await asyncio.sleep(wait + SERVICE_TIME)
        return b"200 OK"

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.IncompleteReadError):
            request = await reader.readuntil(b"\r\n\r\n")
            status = await self.work(is_check=request.split()[1] == self.check_path)
            writer.write(b"HTTP/1.1 %s\r\nContent-Length: 0\r\nConnection: close\r\n\r\n" % status)


async def serve(port: int, server: Server) -> None:
    listener = await asyncio.start_server(server.answer, "0.0.0.0", port)
    await listener.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(int(sys.argv[1]), Server(sys.argv[2], is_shedding="--shed" in sys.argv[3:])))
