"""An Ethernet switch in user space, which connects the machines of a test. Delays and drops frames.

Usage: switch.py FD... Each line on stdin configures the network and is answered with "ok":
{"delay": SECONDS, "loss": SHARE, "cuts": [[FROM, TO], ...]}. Frames from port FROM to port TO of a cut are dropped. Ports
are numbered from 1, in the order of the file descriptors. Exits on EOF.

`tc netem` could do the same, but many kernels are built without it.
"""

import heapq
import json
import os
import random
import select
import sys
import time

FRAME_MAX = 65536
# The buffer's capacity in frames. Excess frames are dropped, as in a real switch.
BUFFERED_MAX = 20000
BROADCAST = b"\xff" * 6
IPV6 = b"\x86\xdd"


class Switch:
    def __init__(self, taps):
        self.taps = taps  # port -> file descriptor
        self.delay, self.loss, self.cuts = 0.0, 0.0, frozenset()
        self.buffer = []  # heap of (due, number, file descriptor, frame)
        self.n_frames = 0
        self.random = random.Random(1)

    def configure(self, line):
        wanted = json.loads(line)
        self.delay, self.loss = wanted["delay"], wanted["loss"]
        self.cuts = frozenset((a, b) for a, b in wanted["cuts"])

    def take(self, port, frame, now):
        to = frame[:6]
        # The test uses IPv4 only. IPv6 would add frames of its own.
        if len(frame) < 14 or frame[12:14] == IPV6 or len(self.buffer) >= BUFFERED_MAX:
            return
        if to == BROADCAST:
            ports = [other for other in self.taps if other != port]
        else:
            # The last byte of a machine's Ethernet address is its port.
            ports = [to[5]] if to[5] in self.taps else []
        for other in ports:
            if (port, other) in self.cuts or self.random.random() < self.loss:
                continue
            self.n_frames += 1
            heapq.heappush(self.buffer, (now + self.delay, self.n_frames, self.taps[other], frame))

    def deliver(self, now):
        while self.buffer and self.buffer[0][0] <= now:
            _, _, tap, frame = heapq.heappop(self.buffer)
            try:
                os.write(tap, frame)
            except OSError:
                pass  # The queue is full, or the interface is down. The frame is dropped.

    def run(self):
        ports = {tap: port for port, tap in self.taps.items()}
        control = sys.stdin.fileno()
        rest = b""
        while True:
            wait = max(0.0, self.buffer[0][0] - time.monotonic()) if self.buffer else None
            readable, _, _ = select.select([control, *ports], [], [], wait)
            for fd in readable:
                if fd == control:
                    data = os.read(control, 65536)
                    if not data:
                        return
                    *lines, rest = (rest + data).split(b"\n")
                    for line in lines:
                        self.configure(line)
                        print("ok", flush=True)
                else:
                    try:
                        self.take(ports[fd], os.read(fd, FRAME_MAX), time.monotonic())
                    except OSError:
                        pass  # The interface is not up yet.
            self.deliver(time.monotonic())


if __name__ == "__main__":
    Switch({port: int(fd) for port, fd in enumerate(sys.argv[1:], 1)}).run()
