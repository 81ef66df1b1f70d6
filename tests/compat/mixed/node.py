"""An Apache libprocess node: processes exchange messages as HTTP requests, and links report when a peer exits."""

import email.utils
import json
import queue
import re
import socket
import threading
import traceback

from codec import Invalid

UPID = re.compile(r"([^@\s]+)@(\d+\.\d+\.\d+\.\d+):(\d+)$")
PACKAGE = "mesos."


def address(upid):
    """The IP address and port of a process."""
    found = UPID.match(upid)
    if not found:
        raise ValueError("no process has the address %r" % upid)
    return found[2], int(found[3])


class Node:
    """Handles events sequentially on one thread. `wrong` collects violations of Apache's protocol."""

    def __init__(self, codec, port=0):
        self.codec, self.wrong, self.unknown = codec, [], []
        # The documents served over HTTP, by path.
        self.processes, self.links, self.linked, self.documents = {}, {}, set(), {}
        self.events, self.sockets, self.running = queue.Queue(), set(), True
        self.listener = socket.create_server(("127.0.0.1", port), backlog=100)
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.serve, daemon=True).start()
        threading.Thread(target=self.accept, daemon=True).start()

    def spawn(self, name, process):
        """Makes `process` reachable. It has `receive(sender, name, message)` and `exited(upid)`."""
        self.processes[name] = process
        return "%s@127.0.0.1:%d" % (name, self.port)

    def kill(self):
        """Simulates SIGKILL: closes the node's connections without sending any message."""
        if not self.running:
            return
        self.running = False
        self.events.put(None)
        # Wakes the thread that accepts connections, or the port would stay in use.
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        for it in list(self.sockets):
            close(it)

    # -- events

    def serve(self):
        while event := self.events.get():
            try:
                event()
            except Exception:
                self.wrong.append(traceback.format_exc())

    def call(self, function, *arguments):
        """Runs a function between two events, and returns its result."""
        answer = queue.Queue()
        self.events.put(lambda: answer.put(function(*arguments)))
        return answer.get(timeout=10)

    def later(self, seconds, function, *arguments):
        timer = threading.Timer(seconds, lambda: self.running and self.events.put(lambda: function(*arguments)))
        timer.daemon = True
        timer.start()
        return timer

    # -- sending

    def send(self, sender, to, name, message=None):
        """Uses the link to the peer's node, or a connection that is closed as soon as the message is written."""
        process, where = to.split("@")
        head = [
            "POST /%s/%s%s HTTP/1.1" % (process, PACKAGE, name),
            "User-Agent: libprocess/" + sender,
            "Libprocess-From: " + sender,
            "Connection: Keep-Alive",
            "Host: " + where,
        ]
        body = self.codec.encode(name, message or {})
        if body:
            head.append("Transfer-Encoding: chunked")
            body = b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body)
        data = "\r\n".join(head + ["", ""]).encode() + body
        try:
            link = self.links.get(address(to))
            if link:
                link.sendall(data)
            else:
                with socket.create_connection(address(to), timeout=5) as once:
                    once.sendall(data)
                    once.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass  # Messages may be lost. A broken link is noticed by the thread that reads from it.

    def link(self, linker, peer):
        """Tells the process `linker` when the node of `peer` can no longer be reached. There is one connection to each node."""
        self.linked.add((linker, peer))
        if address(peer) in self.links:
            return
        try:
            link = socket.create_connection(address(peer), timeout=5)
            link.settimeout(None)
        except OSError:
            return self.events.put(lambda: self.broken(address(peer), None))
        self.links[address(peer)] = link
        self.sockets.add(link)
        threading.Thread(target=self.watch, args=(address(peer), link), daemon=True).start()

    def watch(self, where, link):
        try:
            # Responses are discarded.
            while link.recv(65536):
                pass
        except OSError:
            pass
        self.events.put(lambda: self.broken(where, link))

    def broken(self, where, link):
        if not self.running:
            return
        if link:
            self.links.pop(where, None)
            self.sockets.discard(link)
            close(link)
        for linker, peer in [it for it in self.linked if address(it[1]) == where]:
            self.linked.discard((linker, peer))
            if linker in self.processes:
                self.processes[linker].exited(peer)

    # -- receiving

    def accept(self):
        while self.running:
            try:
                connection, _ = self.listener.accept()
            except OSError:
                return
            self.sockets.add(connection)
            threading.Thread(target=self.read, args=(connection,), daemon=True).start()

    def read(self, connection):
        try:
            with connection.makefile("rb") as stream:
                while request := read_request(stream):
                    connection.sendall(self.answer(*request))
                    if request[2].get("connection") == "close":
                        break
        except (OSError, ValueError) as error:
            if isinstance(error, ValueError) and self.running:
                self.wrong.append("a request that cannot be parsed: %s" % error)
        self.sockets.discard(connection)
        close(connection)

    def answer(self, method, path, headers, body):
        if method == "GET" and (document := self.documents.get(unquote(path.split("?")[0]))):
            return response("200 OK", json.dumps(document()).encode())
        agent = headers.get("user-agent", "")
        if method != "POST" or not (agent.startswith("libprocess/") or "libprocess-from" in headers):
            self.unknown.append("%s %s" % (method, path))
            return response("404 Not Found", b"404 Not Found.")
        sender = headers.get("libprocess-from", agent.removeprefix("libprocess/")).strip()
        _, process, name = (path + "//").split("/", 2)
        process, name = unquote(process), name[:-2]
        if not UPID.match(sender):
            self.wrong.append("%s comes from %r, where nobody can be reached" % (name, sender))
        if process not in self.processes:
            self.unknown.append("%s for %s" % (name, process))
            return response("404 Not Found", b"404 Not Found.")
        self.events.put(lambda: self.deliver(process, sender, name, body))
        return response("202 Accepted")

    def deliver(self, process, sender, name, body):
        known = name.removeprefix(PACKAGE)
        if known == name or known not in self.codec.fields:
            self.unknown.append("%s for %s" % (name, process))
        elif process in self.processes:
            try:
                message = self.codec.decode(known, body)
            except Invalid as error:
                self.wrong.append("%s from %s is dropped: %s" % (name, sender, error))
            else:
                self.processes[process].receive(sender, known, message)


def read_request(stream):
    """The method, path, headers and body of the next request, or None at EOF."""
    first = stream.readline()
    if not first:
        return None
    parts = first.decode().rstrip("\r\n").split(" ")
    if len(parts) != 3 or parts[2] != "HTTP/1.1" or not parts[1].startswith("/"):
        raise ValueError(repr(first))
    headers = {}
    while (line := stream.readline()) not in (b"\r\n", b""):
        name, colon, value = line.decode().partition(":")
        if not colon or not line.endswith(b"\r\n"):
            raise ValueError(repr(line))
        headers[name.lower()] = value.strip()
    if headers.get("transfer-encoding") != "chunked":
        return parts[0], parts[1], headers, stream.read(int(headers.get("content-length", 0)))
    body = b""
    while size := int(stream.readline(), 16):
        body += stream.read(size)
        if stream.readline() != b"\r\n":
            raise ValueError("a chunk is longer than it says")
    if stream.readline() != b"\r\n":
        raise ValueError("there are trailers")
    return parts[0], parts[1], headers, body


def response(status, body=b""):
    head = "HTTP/1.1 %s\r\nDate: %s\r\nContent-Length: %d\r\n\r\n" % (status, email.utils.formatdate(usegmt=True), len(body))
    return head.encode() + body


def unquote(text):
    return re.sub("%([0-9A-Fa-f]{2})", lambda it: chr(int(it[1], 16)), text.replace("+", " "))


def close(it):
    try:
        it.shutdown(socket.SHUT_RDWR)
    except OSError:
        pass
    it.close()
