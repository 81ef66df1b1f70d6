"""A minimal libprocess node as in Apache Mesos: each message is an HTTP request with a protobuf body.

A link is one connection that stays open. When it is closed, the peer is considered dead.
"""

import http.server
import socket
import struct
import threading


class Node:
    """A node with one process. Calls `handle(name, body)` for each message, and `lost(peer)` when a link is closed."""

    def __init__(self, process, handle, lost):
        self.handle, self.lost = handle, lost
        self.turn = threading.Lock()
        self.links = {}
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Requests)
        server.node = self
        # Peers accept messages only from senders that listen at their address.
        self.upid = "%s@127.0.0.1:%d" % (process, server.server_port)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def link(self, peer):
        host, port = peer.split("@")[1].split(":")
        self.links[peer] = socket.create_connection((host, int(port)))
        threading.Thread(target=self.watch, args=(peer,), daemon=True).start()

    def watch(self, peer):
        try:
            # Reads and ignores the responses.
            while self.links[peer].recv(4096):
                pass
        except OSError:
            pass
        self.lost(peer)

    def send(self, peer, name, body):
        process, address = peer.split("@")
        head = "POST /%s/%s HTTP/1.1\r\nUser-Agent: libprocess/%s\r\nLibprocess-From: %s\r\nConnection: Keep-Alive\r\nHost: %s\r\n"
        head %= (process, name, self.upid, self.upid, address)
        chunks = b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n" % (len(body), body)
        self.links[peer].sendall(head.encode() + chunks)


class Requests(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        # Peers ask for native links. Apache's libprocess has none.
        self.answer(404)

    def do_POST(self):
        name = self.path.split("/", 2)[2]
        body = self.read_body()
        self.answer(202)
        with self.server.node.turn:
            self.server.node.handle(name, body)

    def read_body(self):
        if self.headers.get("Transfer-Encoding") != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()
        return body

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def encode(message):
    """Encodes a protobuf message. The dict has integers, floats, strings, bytes and dicts by field number."""
    out = b""
    for number, value in message.items():
        if isinstance(value, int):
            out += varint(number << 3) + varint(value)
        elif isinstance(value, float):
            out += varint(number << 3 | 1) + struct.pack("<d", value)
        else:
            value = encode(value) if isinstance(value, dict) else value.encode() if isinstance(value, str) else value
            out += varint(number << 3 | 2) + varint(len(value)) + value
    return out


def varint(value):
    out = b""
    while value > 0x7F:
        out += bytes([value & 0x7F | 0x80])
        value >>= 7
    return out + bytes([value])


def decode(data):
    """Decodes a protobuf message into a dict by field number. Keeps the first value of a repeated field. Inner messages stay bytes."""
    message, at = {}, 0

    def read_varint():
        nonlocal at
        value = shift = 0
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return value
            shift += 7

    while at < len(data):
        key = read_varint()
        number, kind = key >> 3, key & 7
        if kind == 0:
            value = read_varint()
        else:
            size = {1: 8, 5: 4}.get(kind) or read_varint()
            value = data[at : at + size]
            at += size
        message.setdefault(number, value)
    return message
