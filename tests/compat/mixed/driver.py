"""A scheduler that emulates the Apache Mesos driver. It runs tasks sequentially and records their status updates."""

import os
import sys

from codec import Codec
from node import Node
from sasl import Authenticatee


class Driver:
    """Runs `command` on each offered agent, up to `wanted` tasks. With `until`, a custom executor waits for that file.
    With `second_port`, it authenticates from another port, as the Go driver does."""

    def __init__(self, master, command=None, wanted=1, until=None, credential=None, info=None, id=None, second_port=False):
        self.node = Node(Codec())
        self.upid, self.master = self.node.spawn("scheduler-1", self), "master@" + master
        self.command, self.wanted, self.until, self.credential, self.id = command, wanted, until, credential, id
        self.info = {"user": "root", "name": "apache", "checkpoint": True, "failover_timeout": 60.0, **(info or {})}
        self.states, self.errors, self.heard, self.messages, self.agents, self.registered = {}, [], [], [], {}, False
        # Messages for executors go directly to the agents that were offered.
        self.upids = {}
        self.failover, self.detects, self.second_port = bool(id), True, Node(Codec()) if second_port else None
        self.is_authenticated = False
        self.node.events.put(self.join)

    def send(self, kind, **body):
        call = {"type": kind, kind.lower(): body} if body else {"type": kind}
        self.node.send(self.upid, self.master, "scheduler.Call", {**call, **({"framework_id": self.id} if self.id else {})})

    def tell_executor(self, agent, data):
        message = {"framework_id": self.id, "slave_id": agent, "executor_id": "of apache", "data": data}
        self.node.send(self.upid, self.upids[agent], "internal.FrameworkToExecutorMessage", message)

    def join(self):
        self.registered, self.is_authenticated = False, not self.credential
        self.node.link(self.upid.split("@")[0], self.master)
        if self.credential:
            Authenticatee(self.second_port or self.node, self.upid, self.master, self.credential, self.authenticated)
        else:
            self.subscribe()

    def authenticated(self, result):
        if self.second_port:
            self.node.wrong += self.second_port.wrong
            self.second_port.kill()
        if result == "completed":
            self.is_authenticated = True
            self.node.events.put(self.subscribe)
        else:
            self.errors.append("Master refused authentication: " + result)

    def subscribe(self):
        # A retry for the previous master can be due here. Apache's driver skips it until it has authenticated.
        if self.registered or self.errors or not self.is_authenticated:
            return
        info = {**self.info, "id": self.id} if self.id else self.info
        self.send("SUBSCRIBE", framework_info=info, **({"force": self.failover} if self.id else {}))
        self.node.later(1, self.subscribe)

    def exited(self, _):
        self.heard.append("exited")
        self.registered = self.is_authenticated = False
        # Apache's driver waits for its detector to report the next leader.
        if self.detects:
            self.node.later(0.5, self.join)

    def receive(self, sender, name, message):
        name = name.removeprefix("internal.").removesuffix("Message")
        self.heard.append(name)
        if self.errors:
            return  # Any error aborts Apache's driver.
        if sender != self.master and name not in ("ExecutorToFramework", "FrameworkError"):
            return self.node.wrong.append("%s is ignored: it comes from %s, not from %s" % (name, sender, self.master))
        if name in ("FrameworkRegistered", "FrameworkReregistered"):
            self.id, self.registered, self.failover = message["framework_id"], True, False
        elif name == "ResourceOffers" and self.registered:
            for offer, agent in zip(message["offers"], message["pids"], strict=True):
                self.upids[offer["slave_id"]] = agent
                self.offered(offer)
        # Apache's driver ignores updates while it is not registered. Their acknowledgements would reach the next master.
        elif name == "StatusUpdate" and self.registered:
            status, update = message["update"]["status"], message["update"]
            self.states.setdefault(status["task_id"], []).append(status["state"])
            if update.get("uuid") or message.get("pid", "")[:1] not in ("", "@"):
                self.send("ACKNOWLEDGE", slave_id=update["slave_id"], task_id=status["task_id"], uuid=update.get("uuid", b""))
        elif name == "ExecutorToFramework":
            self.messages.append(message["data"])
        elif name == "FrameworkError":
            self.errors.append(message["message"])

    def offered(self, offer):
        if len(self.states) >= self.wanted:
            return self.send("DECLINE", offer_ids=[offer["id"]], filters={"refuse_seconds": 0.1})
        id = "task-%d" % len(self.states)
        self.states[id], self.agents[id] = [], offer["slave_id"]
        resources = [{"name": name, "type": "SCALAR", "scalar": amount} for name, amount in [("cpus", 0.1), ("mem", 32.0)]]
        task = {"name": id, "task_id": id, "slave_id": offer["slave_id"], "resources": resources}
        if self.until:
            command = "exec %s %s" % (sys.executable, os.path.join(os.path.dirname(os.path.abspath(__file__)), "executor.py"))
            task.update(
                data=self.until.encode(),
                executor={
                    "executor_id": "of apache",
                    "framework_id": self.id,
                    "command": {"value": command},
                    "resources": resources,
                },
            )
        else:
            task["command"] = {"value": self.command}
        self.send(
            "ACCEPT",
            offer_ids=[offer["id"]],
            operations=[{"type": "LAUNCH", "launch": {"task_infos": [task]}}],
            filters={"refuse_seconds": 0.1},
        )
