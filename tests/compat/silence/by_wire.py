"""A framework on Apache's libprocess messages that sends nothing while its only task runs.

Usage: by_wire.py HOST:PORT SECONDS. Agents start the same program as the executor. The scheduler exits with 0 if the task
finishes and neither the master nor the agent closed a connection.
"""

import os
import pwd
import queue
import sys
import threading
import time
import uuid

from libprocess import Node, decode, encode

TASK_RUNNING, TASK_FINISHED = 1, 2
SOURCE_EXECUTOR = 2
SUPPRESS = 12


def scalar(name, amount):
    return {1: name, 2: 0, 3: {1: amount}}


class Scheduler:
    def __init__(self, master, seconds):
        self.master, self.seconds = "master@" + master, seconds
        self.framework = None
        self.launched = False
        # Gets None when the task has finished, or an error.
        self.end = queue.Queue()
        self.node = Node("scheduler(1)", self.handle, lambda peer: self.end.put("%s has closed the connection" % peer))
        self.node.link(self.master)
        user = pwd.getpwuid(os.getuid()).pw_name
        self.tell("RegisterFrameworkMessage", {1: {1: user, 2: "silence (Apache's wire)"}})

    def tell(self, name, message):
        self.node.send(self.master, "mesos.internal." + name, encode(message))

    def handle(self, name, body):
        message = decode(body)
        if name == "mesos.internal.FrameworkRegisteredMessage":
            self.framework = message[1]
        elif name == "mesos.internal.ResourceOffersMessage" and not self.launched:
            self.launched = True
            offer = decode(message[1])
            self.tell("LaunchTasksMessage", {1: self.framework, 3: self.task(offer[3]), 5: {}, 6: offer[1]})
            # No more offers, so that the connection is silent while the task runs.
            self.node.send(self.master, "mesos.scheduler.Call", encode({1: self.framework, 2: SUPPRESS}))
        elif name == "mesos.internal.StatusUpdateMessage":
            self.status_update(decode(message[1]))
        elif name == "mesos.internal.FrameworkErrorMessage":
            self.end.put("error from the master: %s" % message[2].decode())

    def task(self, agent):
        command = "exec %s %s" % (sys.executable, os.path.abspath(__file__))
        executor = {1: {1: "silent"}, 7: {3: command}, 8: self.framework, 5: scalar("cpus", 0.1)}
        return {
            1: "silence", 2: {1: "silence"}, 3: agent, 4: scalar("cpus", 0.1), 5: executor, 6: str(self.seconds),
        }

    def status_update(self, update):
        status = decode(update[4])
        if 6 in update:
            self.tell("StatusUpdateAcknowledgementMessage", {1: update[3], 2: self.framework, 3: status[1], 4: update[6]})
        print("state %d %s" % (status[2], status.get(4, b"").decode()), flush=True)
        if status[2] != TASK_RUNNING:
            self.end.put(None if status[2] == TASK_FINISHED else "the task did not finish")


class Executor:
    def __init__(self):
        self.agent = os.environ["MESOS_SLAVE_PID"]
        self.framework = {1: os.environ["MESOS_FRAMEWORK_ID"]}
        self.executor = {1: os.environ["MESOS_EXECUTOR_ID"]}
        self.end = queue.Queue()
        self.node = Node("executor(1)", self.handle, lambda peer: self.end.put("%s has closed the connection" % peer))
        self.node.link(self.agent)
        self.tell("RegisterExecutorMessage", {1: self.framework, 2: self.executor})

    def tell(self, name, message):
        self.node.send(self.agent, "mesos.internal." + name, encode(message))

    def handle(self, name, body):
        if name == "mesos.internal.RunTaskMessage":
            task = decode(decode(body)[4])
            self.update(task, TASK_RUNNING)
            threading.Timer(float(task[6]), self.update, (task, TASK_FINISHED)).start()
        elif name == "mesos.internal.ShutdownExecutorMessage":
            self.end.put(None)

    def update(self, task, state):
        now, identity = time.time(), uuid.uuid4().bytes
        status = {1: task[2], 2: state, 6: now, 9: SOURCE_EXECUTOR, 11: identity}
        update = {1: self.framework, 2: self.executor, 3: task[3], 4: status, 5: now, 6: identity}
        self.tell("StatusUpdateMessage", {1: update, 2: self.node.upid})


error = (Scheduler(sys.argv[1], float(sys.argv[2])) if len(sys.argv) > 1 else Executor()).end.get()
if error:
    print(error, file=sys.stderr, flush=True)
# Exits without waiting for the threads, which still read from their connections.
os._exit(1 if error else 0)
