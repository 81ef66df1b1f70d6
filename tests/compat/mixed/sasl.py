"""CRAM-MD5 authentication as in Apache Mesos: the client side and the master side."""

import hmac
import itertools
import os

numbers = itertools.count(1)


def proof(principal, secret, challenge):
    return ("%s %s" % (principal, hmac.new(secret.encode(), challenge, "md5").hexdigest())).encode()


class Authenticatee:
    """Authenticates the process `client` with a master. Calls `done` with `completed`, `failed` or an error.
    Calls `meanwhile` before it answers the challenge."""

    def __init__(self, node, client, master, credential, done, meanwhile=lambda: None):
        self.meanwhile = meanwhile
        self.node, self.credential, self.done, self.state = node, credential, done, "mechanisms"
        self.name = "crammd5-authenticatee(%d)" % next(numbers)
        self.upid = node.spawn(self.name, self)
        node.later(5, self.end, "the master does not answer")
        node.send(self.upid, master, "internal.AuthenticateMessage", {"pid": client})

    def receive(self, sender, name, message):
        step = name.removeprefix("internal.Authentication").removesuffix("Message").lower()
        if step == "mechanisms" and self.state == step and "CRAM-MD5" in message.get("mechanisms", []):
            self.state = "step"
            self.node.send(self.upid, sender, "internal.AuthenticationStartMessage", {"mechanism": "CRAM-MD5", "data": b""})
        elif step == "step" and self.state == step:
            self.state = "end"
            self.meanwhile()
            answer = proof(*self.credential, message["data"])
            self.node.send(self.upid, sender, "internal.AuthenticationStepMessage", {"data": answer})
        elif step == "completed" and self.state == "end" or step in ("failed", "error"):
            self.end(message.get("error", step))
        else:
            self.node.wrong.append("%s while the authenticatee waits for %s" % (name, self.state))

    def end(self, result):
        if self.node.processes.pop(self.name, None):
            self.done(result)


class Session:
    """The master's side of CRAM-MD5. Calls `done` with the principal, or None."""

    def __init__(self, node, authenticatee, credentials, done):
        self.node, self.peer, self.credentials, self.done = node, authenticatee, credentials, done
        self.challenge = b"<%s@mesos>" % os.urandom(8).hex().encode()
        self.name = "crammd5-authenticator-session(%d)" % next(numbers)
        self.upid = node.spawn(self.name, self)
        node.link(self.name, authenticatee)
        self.tell("Mechanisms", {"mechanisms": ["CRAM-MD5"]})
        self.state = "internal.AuthenticationStartMessage"

    def tell(self, step, message=None):
        self.node.send(self.upid, self.peer, "internal.Authentication%sMessage" % step, message)

    def receive(self, sender, name, message):
        if name != self.state or sender != self.peer:
            self.node.wrong.append("%s from %s, instead of %s from %s" % (name, sender, self.state, self.peer))
            self.tell("Error", {"error": "Unexpected message"})
            return self.end(None)
        if name == "internal.AuthenticationStartMessage":
            if message["mechanism"] != "CRAM-MD5":
                self.node.wrong.append("the unknown mechanism %s" % message["mechanism"])
            self.state = "internal.AuthenticationStepMessage"
            return self.tell("Step", {"data": self.challenge})
        principal = message["data"].split(b" ")[0].decode()
        right = principal in self.credentials and message["data"] == proof(
            principal, self.credentials[principal], self.challenge
        )
        self.tell("Completed" if right else "Failed")
        self.end(principal if right else None)

    def exited(self, _):
        self.end(None)

    def end(self, principal):
        if self.node.processes.pop(self.name, None):
            self.done(principal)
