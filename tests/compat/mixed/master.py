"""A fake Apache Mesos master, as seen by agents and schedulers. It offers all free resources to frameworks round-robin."""

import re
import struct
import uuid

from codec import Codec
from node import Node, address
from resources import Pool
from sasl import Session
from schedulers import ENDED, NULL_PID, Framework, Schedulers

OLD = {"SlaveInfo.Capability.Type": 3, "TaskStatus.Reason": 30, "scheduler.Call.Type": 14, "Offer.Operation.Type": 6}


class Agent:
    def __init__(self, id, upid, message):
        self.id, self.upid, self.message, self.connected = id, upid, message, True
        self.info = {**message["slave"], "id": id}
        self.capabilities = [it.get("type") for it in message.get("agent_capabilities", [])]
        self.tasks, self.executors, self.operations, self.updated, self.timeouts = {}, {}, {}, None, 0
        self.killed = set()
        # The executors that a later reregistration has omitted. The agent cannot know that it need not report their exits.
        self.dropped_executors = set()
        self.resource_version = message.get("resource_version_uuid")
        self.checkpointed = message.get("checkpointed_resources", [])
        self.free = Pool(self.info["resources"])


class Master(Schedulers):
    """If `accounts` is set, agents and schedulers must authenticate. `old` emulates version 1.4. `agents`, `draining` and
    `gone` are the agent IDs in the registry. With `slow`, a reregistration waits for the registry until `commit` is called."""

    def __init__(self, port=0, accounts=None, old=False, agents=(), draining=(), gone=(), slow=False, ping_timeout=1.0):
        self.node = Node(Codec(OLD if old else ()), port)
        self.upid, self.id, self.old, self.accounts = self.node.spawn("master", self), str(uuid.uuid4()), old, accounts
        self.address = "127.0.0.1:%d" % self.node.port
        # `admitted` is the registry, which the next master recovers.
        self.admitted, self.agents, self.frameworks, self.offers, self.authenticated = set(agents), {}, {}, {}, {}
        self.completed, self.ping_timeout, self.counter, self.heard, self.operations = set(), ping_timeout, 0, [], {}
        self.ended = set()
        self.forwarded = set()
        self.draining, self.gone, self.slow, self.reregistering = set(draining), set(gone), slow, {}
        self.latest_retry = None
        # The registrations that wait for each client's authentication.
        self.authenticating = {}
        self.node.documents["/slaves"] = lambda: {
            "slaves": [{"id": it.id, "pid": it.upid} for it in list(self.agents.values())]
        }
        self.node.documents["/registrar(1)/registry"] = self.registry
        self.node.later(0.05, self.allocate)

    def info(self):
        capabilities = [] if self.old else ["AGENT_UPDATE", "AGENT_DRAINING", "QUOTA_V2"]
        return {
            "id": self.id,
            "ip": struct.unpack("<I", bytes([127, 0, 0, 1]))[0],
            "port": self.node.port,
            "pid": self.upid,
            "hostname": "localhost",
            "version": "1.4.3" if self.old else "1.11.0",
            "address": {"hostname": "localhost", "ip": "127.0.0.1", "port": self.node.port},
            "capabilities": [{"type": it} for it in capabilities],
        }

    def registry(self):
        """Returns the registry as the leader's registrar serves it."""
        agents = [{"info": self.node.codec.json("SlaveInfo", it.info)} for it in list(self.agents.values())]
        return {"master": {"info": self.node.codec.json("MasterInfo", self.info())}, "slaves": {"slaves": agents}}

    def send(self, to, name, message):
        self.node.send(self.upid, to, "internal." + name, message)

    def wrong(self, text, *arguments):
        self.node.wrong.append(text % arguments)

    def receive(self, sender, name, message):
        short = name.removeprefix("internal.")
        self.heard.append(message.get("type", "a call") if name == "scheduler.Call" else short)
        handler = self.call if name == "scheduler.Call" else getattr(self, "on_" + short, None)
        if sender in self.authenticating and self.heard[-1] in ("SUBSCRIBE", "RegisterSlaveMessage", "ReregisterSlaveMessage"):
            self.authenticating[sender].append(lambda: handler(sender, message))
        elif handler:
            handler(sender, message)
        else:
            self.wrong("%s is not for masters", name)

    def exited(self, peer):
        self.authenticated.pop(peer, None)
        for agent in self.agents.values():
            if agent.upid == peer:
                agent.connected = False
                self.rescind(lambda offer: offer["slave_id"] == agent.id)
        for framework in self.frameworks.values():
            if framework.upid == peer:
                self.send(peer, "FrameworkErrorMessage", {"message": "Framework disconnected"})
                framework.connected = False
                self.rescind(lambda offer: offer["framework_id"] == framework.id)
                self.node.later(framework.info.get("failover_timeout", 0), self.remove_if_gone, framework)

    # -- authentication

    def on_AuthenticateMessage(self, sender, message):
        client = message["pid"]
        self.authenticated.pop(client, None)
        if not self.accounts:
            return self.send(sender, "AuthenticationErrorMessage", {"error": "No authenticator loaded"})

        waiting = self.authenticating[client] = []

        def done(principal):
            if self.authenticating.get(client) is not waiting:
                return
            del self.authenticating[client]
            if principal:
                self.authenticated[client] = principal
            for registration in waiting:
                registration()

        Session(self.node, sender, self.accounts, done)

    def may(self, client):
        return not self.accounts or client in self.authenticated

    # -- agents

    def check_agent(self, message):
        """Validates an agent's registration. Apache's master silently drops an invalid registration, or aborts."""
        info = message["slave"]
        version = re.match(r"(\d+)\.(\d+)\.(\d+)", message.get("version", ""))
        if not version or int(version[1]) < 1:
            return "the version %r" % message.get("version")
        if message.get("checkpointed_resources") and not info.get("checkpoint"):
            return "checkpointed resources of an agent that does not checkpoint"
        capabilities = [it.get("type") for it in message.get("agent_capabilities", [])]
        if "RESOURCE_PROVIDER" in capabilities and len(message.get("resource_version_uuid", b"")) != 16:
            return "no version of its resources"
        for it in info.get("resources", []) + message.get("checkpointed_resources", []):
            if it["type"].lower() not in it or it.get("reservations") and ("role" in it or "reservation" in it):
                return "the resource %s" % it
        return None if info.get("resources") else "no resources"

    def check_workload(self, message):
        id, frameworks = message["slave"].get("id"), [it.get("id") for it in message.get("frameworks", [])]
        executors = [(it.get("framework_id"), it["executor_id"]) for it in message.get("executor_infos", [])]
        if not id or None in frameworks or len(set(frameworks)) < len(frameworks) or len(set(executors)) < len(executors):
            return "ids are missing, or occur twice: %s, %s, %s" % (id, frameworks, executors)
        if lost := [it for it in executors if it[0] not in frameworks]:
            return "executors without a framework: %s" % lost
        for task in message.get("tasks", []):
            if task["slave_id"] != id or task["framework_id"] not in frameworks:
                return "a task of another agent or of a framework that is not in the message: %s" % task
            executor = task["framework_id"], task.get("executor_id")
            if task["state"] == "TASK_RUNNING" and executor[1] and executor not in executors:
                return "a task whose executor is not in the message: %s" % task
        return None

    def on_RegisterSlaveMessage(self, sender, message):
        if not self.may(sender):
            return
        if problem := self.check_agent(message):
            return self.wrong("an agent is ignored because of %s", problem)
        if "id" in message["slave"]:
            self.wrong("an agent with an id registers as a new one")
        for agent in self.agents.values():
            if agent.upid == sender and agent.connected:
                return self.welcome(agent, "SlaveRegisteredMessage")
        self.agents = {id: agent for id, agent in self.agents.items() if agent.upid != sender}
        agent = self.admit("%s-S%d" % (self.id, len(self.admitted)), sender, message)
        self.welcome(agent, "SlaveRegisteredMessage")

    def on_ReregisterSlaveMessage(self, sender, message):
        id = message["slave"].get("id")
        if not self.may(sender):
            return
        if id in self.reregistering:
            self.latest_retry = sender, message
            return
        if id in self.gone:
            return self.send(sender, "ShutdownMessage", {"message": "Agent has been marked gone"})
        if problem := self.check_agent(message) or self.check_workload(message):
            return self.wrong("an agent is ignored because of %s", problem)
        self.reregistering[id] = sender, message
        if not self.slow:
            self.commit()

    def commit(self):
        self.slow = False
        while self.reregistering:
            self.readmit(*self.reregistering.popitem()[1])

    def readmit(self, sender, message):
        """The order of the messages depends on whether this master has had the agent before."""
        id = message["slave"]["id"]
        before = self.agents.get(id)
        if before and address(before.upid)[0] != address(sender)[0]:
            return self.send(
                sender, "ShutdownMessage", {"message": "Agent attempted to reregister with different IP / hostname"}
            )
        agent = self.admit(id, sender, message)
        for task in message.get("tasks", []):
            agent.tasks[task["framework_id"], task["task_id"]] = task
            if task["state"] not in ENDED and (missing := agent.free.take(task["resources"])):
                self.wrong("the agent runs more than it has: %s", missing)
        for it in message.get("executor_infos", []):
            agent.executors[it["framework_id"], it["executor_id"]] = it
            agent.free.take(it.get("resources", []))
        if before:
            agent.dropped_executors = (before.dropped_executors | set(before.executors)) - set(agent.executors)
        lost = {}
        for (framework, task_id), task in (before.tasks if before else {}).items():
            if (framework, task_id) not in agent.tasks:
                lost.setdefault(framework, []).append({"task_id": task_id, "state": task["state"]})
                agent.tasks[framework, task_id] = task
        if not before:
            self.send_drain(agent)
        self.welcome(
            agent,
            "SlaveReregisteredMessage",
            reconciliations=[{"framework_id": framework, "statuses": statuses} for framework, statuses in lost.items()],
        )
        agent.killed = before.killed if before else set()
        for task in message.get("tasks", []):
            if task["state"] not in ENDED and (task["framework_id"], task["task_id"]) in agent.killed:
                self.send(sender, "KillTaskMessage", {key: task[key] for key in ("framework_id", "task_id")})
        frameworks = {it["id"]: it for it in message.get("frameworks", [])}
        for framework in self.completed & set(frameworks):
            self.send(sender, "ShutdownFrameworkMessage", {"framework_id": framework})
        if before:
            self.send_drain(agent)
        for framework in set(frameworks) - self.completed:
            if framework in self.frameworks:
                self.introduce(self.frameworks[framework], agent)
            else:
                self.frameworks[framework] = Framework(framework, "", frameworks[framework])
        if before and "RESOURCE_PROVIDER" not in agent.capabilities:
            self.send(sender, "CheckpointResourcesMessage", {"resources": agent.checkpointed})

    def send_drain(self, agent):
        if agent.id in self.draining:
            self.send(agent.upid, "DrainSlaveMessage", {"config": {"mark_gone": False}})

    def admit(self, id, sender, message):
        self.admitted.add(id)
        agent = self.agents[id] = Agent(id, sender, message)
        self.node.link("master", sender)
        self.counter += 1
        Observer(self, agent, "slave-observer(%d)" % self.counter)
        return agent

    def welcome(self, agent, name, **more):
        self.send(
            agent.upid,
            name,
            {"slave_id": agent.id, "connection": {"total_ping_timeout_seconds": 5 * self.ping_timeout}, **more},
        )

    def introduce(self, framework, agent):
        self.send(
            agent.upid,
            "UpdateFrameworkMessage",
            {
                "framework_id": framework.id,
                "pid": framework.upid or NULL_PID,
                "framework_info": {**framework.info, "id": framework.id},
            },
        )

    def on_UnregisterSlaveMessage(self, sender, message):
        if (agent := self.agents.get(message["slave_id"])) and agent.upid == sender:
            del self.agents[agent.id]
            self.admitted.discard(agent.id)

    def on_UpdateSlaveMessage(self, sender, message):
        agent = self.agents.get(message["slave_id"])
        if not agent or agent.upid != sender:
            return self.wrong("an update of an agent that is not registered")
        for it in message.get("resource_providers", {}).get("providers", []):
            self.wrong("a resource provider, where Apache's master may end: %s", it)
        agent.updated = message
        agent.resource_version = message.get("resource_version_uuid", agent.resource_version)
        agent.operations = {it["uuid"]: it for it in message.get("operations", {}).get("operations", [])}

    # -- tasks

    def on_StatusUpdateMessage(self, sender, message):
        update, status = message["update"], message["update"]["status"]
        agent = self.agents.get(update.get("slave_id"))
        if not agent or agent.upid != sender:
            return self.wrong("a status update of an agent that is not registered")
        if (
            len(update.get("uuid", b"")) != 16
            or status.get("uuid", update["uuid"]) != update["uuid"]
            or message.get("pid") != sender
        ):
            self.wrong("a status update that cannot be acknowledged: %s", message)
        if status.get("slave_id") != agent.id or "timestamp" not in status or "source" not in status:
            self.wrong("an incomplete status: %s", status)
        key = update["framework_id"], status["task_id"]
        framework, task = self.frameworks.get(key[0]), agent.tasks.get(key)
        if framework and framework.connected:
            self.send(framework.upid, "StatusUpdateMessage", message)
            self.forwarded.add((key, update["uuid"]))
        if task:
            latest = update.get("latest_state", status["state"])
            if latest in ENDED and task["state"] not in ENDED:
                agent.free.add(task["resources"])
            task.update(state=latest, status_update_state=status["state"], status_update_uuid=update["uuid"])
        elif key not in self.ended:  # The agent retries an update until it is acknowledged.
            self.wrong("a status of the unknown task %s", key)

    def on_ExitedExecutorMessage(self, _, message):
        agent = self.agents[message["slave_id"]]
        key = message["framework_id"], message["executor_id"]
        if key in agent.dropped_executors:
            return agent.dropped_executors.remove(key)
        executor = agent.executors.pop(key, None)
        if not executor:
            return self.wrong("the unknown executor %s has exited", message["executor_id"])
        agent.free.add(executor.get("resources", []))
        framework = self.frameworks.get(message["framework_id"])
        if framework and framework.connected:
            self.send(framework.upid, "ExitedExecutorMessage", message)

    def on_ExecutorToFrameworkMessage(self, _, message):
        framework = self.frameworks.get(message["framework_id"])
        if framework and framework.connected:
            self.send(framework.upid, "ExecutorToFrameworkMessage", message)

    # -- operations on resources

    def apply(self, agent, info, resources):
        """An operator's operation. `resources` are the agent's reservations and volumes after it."""
        agent.checkpointed = resources
        if "RESOURCE_PROVIDER" not in agent.capabilities:
            return self.send(agent.upid, "CheckpointResourcesMessage", {"resources": resources})
        id = uuid.uuid4().bytes
        self.operations[id] = None
        self.send(
            agent.upid,
            "ApplyOperationMessage",
            {"operation_info": info, "operation_uuid": id, "resource_version_uuid": {"uuid": agent.resource_version}},
        )

    def on_UpdateOperationStatusMessage(self, sender, message):
        id, status = message.get("operation_uuid"), message["status"]
        if id not in self.operations:
            return self.wrong("a status of the unknown operation %s", message)
        self.operations[id] = status["state"]
        if len(status.get("uuid", b"")) != 16:
            return self.wrong("a status of an operation that cannot be acknowledged: %s", message)
        self.send(sender, "AcknowledgeOperationStatusMessage", {"status_uuid": status["uuid"], "operation_uuid": id})


class Observer:
    """Pings one agent. Apache's master has one observer per agent."""

    def __init__(self, master, agent, name):
        self.master, self.agent, self.upid = master, agent, master.node.spawn(name, self)
        self.ping()

    def ping(self):
        if self.master.agents.get(self.agent.id) is not self.agent:
            return
        # An agent that the test has killed cannot answer.
        if self.agent.connected:
            self.agent.timeouts += 1
        if self.agent.timeouts > 5:
            self.master.wrong("the agent %s does not answer pings", self.agent.id)
            return self.master.agents.pop(self.agent.id)
        self.master.node.send(self.upid, self.agent.upid, "internal.PingSlaveMessage", {"connected": self.agent.connected})
        self.master.node.later(self.master.ping_timeout, self.ping)

    def receive(self, _, name, message):
        if name == "internal.PongSlaveMessage":
            self.agent.timeouts = 0
        else:
            self.master.wrong("%s is not for the observer of an agent", name)
