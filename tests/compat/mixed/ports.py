"""Port allocation for the daemons under test."""

import itertools
import os
import socket

# Below the ephemeral port range, so an outgoing connection cannot take a port before its daemon binds it.
CANDIDATES = (19_000 + n % 9_000 for n in itertools.count(os.getpid() * 97))


def free_port():
    """Returns a free port that no earlier call has returned."""
    for port in CANDIDATES:
        with socket.socket() as it:
            try:
                it.bind(("127.0.0.1", port))
                return port
            except OSError:
                pass
