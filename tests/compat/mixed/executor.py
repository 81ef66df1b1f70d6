"""An executor that emulates the Apache Mesos driver, launched by an agent. A task runs until the file named in its data exists."""

import os
import sys
import threading
import time
import uuid

sys.dont_write_bytecode = True

from codec import Codec
from node import Node


class Executor:
    def __init__(self):
        self.node = Node(Codec())
        self.upid, self.agent = self.node.spawn("executor(1)", self), os.environ["MESOS_SLAVE_PID"]
        self.ids = {"framework_id": os.environ["MESOS_FRAMEWORK_ID"], "executor_id": os.environ["MESOS_EXECUTOR_ID"]}
        # Not yet acknowledged by the agent. Resent when the executor reregisters.
        self.tasks, self.updates, self.end = {}, {}, threading.Event()
        self.connected = False
        self.node.link("executor(1)", self.agent)
        self.send("RegisterExecutorMessage", self.ids)

    def send(self, name, message):
        self.node.send(self.upid, self.agent, "internal." + name, message)

    def exited(self, _):
        if os.environ["MESOS_CHECKPOINT"] != "1" or not self.connected:
            self.end.set()
        self.connected = False

    def receive(self, sender, name, message):
        if name == "internal.ReconnectExecutorMessage":
            self.agent = sender
            self.node.link("executor(1)", sender)
            self.send(
                "ReregisterExecutorMessage",
                {**self.ids, "tasks": list(self.tasks.values()), "updates": list(self.updates.values())},
            )
        elif name in ("internal.ExecutorRegisteredMessage", "internal.ExecutorReregisteredMessage"):
            self.connected = True
        elif name == "internal.ShutdownExecutorMessage":
            self.end.set()
        elif not self.connected:
            print("ignoring %s while disconnected" % name)
        elif name == "internal.RunTaskMessage":
            task = message["task"]
            self.tasks[task["task_id"]] = task
            self.update(task, "TASK_RUNNING")
            self.wait(task)
        elif name == "internal.StatusUpdateAcknowledgementMessage":
            self.updates.pop(message["uuid"], None)
            self.tasks.pop(message["task_id"], None)
        elif name == "internal.FrameworkToExecutorMessage":
            self.send("ExecutorToFrameworkMessage", {**message, "data": b"heard " + message["data"]})

    def wait(self, task):
        if os.path.exists(task["data"].decode()):
            self.update(task, "TASK_FINISHED")
        else:
            self.node.later(0.1, self.wait, task)

    def update(self, task, state):
        now, id = time.time(), uuid.uuid4().bytes
        status = {
            "task_id": task["task_id"],
            "state": state,
            "slave_id": task["slave_id"],
            "timestamp": now,
            "source": "SOURCE_EXECUTOR",
            "uuid": id,
        }
        self.updates[id] = {**self.ids, "slave_id": task["slave_id"], "status": status, "timestamp": now, "uuid": id}
        self.send("StatusUpdateMessage", {"update": self.updates[id], "pid": self.upid})


executor = Executor()
executor.end.wait()
print(executor.node.wrong, flush=True)
os._exit(1 if executor.node.wrong else 0)
