"""Asks a name server at 127.0.0.1, and prints the addresses in its answer. Usage: resolve.py PORT NAME TYPE

It does not need a package: the messages are written and read here, apart from the code that is tested.
"""

import socket
import struct
import sys

PORT, NAME, TYPE = sys.argv[1:]
TYPES = {"A": 1, "SRV": 33, "AAAA": 28}
ERRORS = {3: "NXDOMAIN", 5: "REFUSED"}


def read_name(message, at):
    """Returns the DNS name at this offset, and the offset after the name."""
    labels, end = [], None
    while length := message[at]:
        if length >= 0xC0:  # The rest is elsewhere.
            end = end or at + 2
            at = (length & 0x3F) << 8 | message[at + 1]
        else:
            labels.append(message[at + 1:at + 1 + length].decode())
            at += 1 + length
    return ".".join(labels), end or at + 1


question = b"".join(bytes([len(label)]) + label.encode() for label in NAME.split(".")) + b"\0"
question = struct.pack(">6H", 7, 0x0100, 1, 0, 0, 0) + question + struct.pack(">2H", TYPES[TYPE], 1)
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asks:
    asks.settimeout(5)
    asks.sendto(question, ("127.0.0.1", int(PORT)))
    message = asks.recv(4096)

number, flags, _, n_answers, n_authorities, n_additional = struct.unpack(">6H", message[:12])
assert number == 7 and flags & 0x8000, "it answers this question"
if error := flags & 0xF:
    sys.exit(print(ERRORS[error]))
_, at = read_name(message, 12)
at += 4
records = []
for _ in range(n_answers + n_authorities + n_additional):
    name, at = read_name(message, at)
    kind, _, _, length = struct.unpack(">2HIH", message[at:at + 10])
    at += 10
    records.append((name, kind, at))
    at += length
addresses = {name: socket.inet_ntoa(message[at:at + 4]) for name, kind, at in records if kind == 1}
for name, kind, at in records[:n_answers]:
    if kind == 33:
        port, (target, _) = struct.unpack(">H", message[at + 4:at + 6])[0], read_name(message, at + 6)
        print(f"{addresses[target]}:{port}")
    else:
        print(addresses[name])
