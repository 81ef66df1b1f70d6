"""A fake Apache Mesos agent, as seen by masters, schedulers and executors. Its tasks are real processes."""

import uuid

from codec import Codec
from node import Node
from sasl import Authenticatee
from workload import Workload

CAPABILITIES = (
    "MULTI_ROLE",
    "HIERARCHICAL_ROLE",
    "RESERVATION_REFINEMENT",
    "RESOURCE_PROVIDER",
    "RESIZE_VOLUME",
    "AGENT_OPERATION_FEEDBACK",
    "AGENT_DRAINING",
    "TASK_RESOURCE_LIMITS",
)
# The earliest Mesos version for each number of capabilities.
VERSIONS = {3: "1.4.3", 4: "1.5.3", 5: "1.6.2", 6: "1.7.3", 7: "1.9.0", 8: "1.11.0"}


def scalar(name, amount):
    return {"name": name, "type": "SCALAR", "scalar": float(amount)}


RESOURCES = (
    scalar("cpus", 4),
    scalar("mem", 1024),
    scalar("disk", 1024),
    {**scalar("mem", 128), "reservations": [{"type": "STATIC", "role": "ads"}]},
    {"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": 31000, "end": 31100}]}},
)


def old_format(resource):
    """Converts to the format of Mesos before 1.4, which agents of all versions use to describe themselves."""
    rest = {key: value for key, value in resource.items() if key != "reservations"}
    for reservation in resource.get("reservations", []):
        rest["role"] = reservation["role"]
        if reservation["type"] == "DYNAMIC":
            rest["reservation"] = {key: reservation[key] for key in ("principal", "labels") if key in reservation}
    return {"role": "*", **rest}


class Disk:
    """The checkpointed state and surviving processes that an agent recovers after a restart."""

    def __init__(self, folder):
        self.folder, self.id, self.frameworks, self.tasks, self.executors, self.resources = folder, None, {}, {}, {}, []
        self.operations, self.agent = {}, None


class Agent(Workload):
    """`n_capabilities` selects the emulated version: 1.4 has three, 1.11 has eight."""

    def __init__(self, master, disk, credential=None, n_capabilities=8, port=0):
        # An old version knows neither the agent capabilities nor the status reasons that were added later.
        self.node = Node(Codec({"SlaveInfo.Capability.Type": n_capabilities}), port)
        self.upid = self.node.spawn("slave(1)", self)
        # Every sandbox exists, and has no output.
        self.node.documents["/files/browse"] = list
        self.master, self.disk, self.credential = "master@" + master, disk, credential
        self.capabilities, self.version = CAPABILITIES[:n_capabilities], VERSIONS[n_capabilities]
        self.resource_version, self.registered, self.draining, self.attempt = uuid.uuid4().bytes, False, None, 0
        self.heard, self.pings, self.authentications = [], 0, []
        disk.agent = self
        for executor in disk.executors.values():
            if executor["upid"]:
                self.send(executor["upid"], "ReconnectExecutorMessage", {"slave_id": disk.id})
        self.node.events.put(self.join)

    def send(self, to, name, message):
        self.node.send(self.upid, to, "internal." + name, message)

    def wrong(self, text, *arguments):
        self.node.wrong.append(text % arguments)

    def can(self, capability):
        return capability in self.capabilities

    # -- registration

    def join(self):
        """Detects the master again, as after a leader change."""
        self.registered = False
        self.attempt += 1
        self.node.link("slave(1)", self.master)
        if self.credential:
            attempt = self.attempt
            Authenticatee(
                self.node, self.upid, self.master, self.credential, lambda result: self.authenticated(attempt, result)
            )
        else:
            self.register(self.attempt)

    def authenticated(self, attempt, result):
        self.authentications.append(result)
        if result == "completed":
            self.register(attempt)
        elif result != "failed":  # Apache's agent exits in that case.
            self.node.later(0.5, self.join)

    def register(self, attempt):
        if self.registered or attempt != self.attempt:
            return
        disk = self.disk
        info = {
            "hostname": "127.0.0.1",
            "port": self.node.port,
            "checkpoint": True,
            "resources": [old_format(it) for it in RESOURCES],
            "attributes": [{"name": "kind", "type": "TEXT", "text": "apache"}],
        }
        message = {
            "version": self.version,
            "checkpointed_resources": [old_format(it) for it in disk.resources],
            "agent_capabilities": [{"type": it} for it in self.capabilities],
        }
        if self.can("RESOURCE_PROVIDER"):
            message["resource_version_uuid"] = self.resource_version
        if disk.id:
            message.update(
                slave={**info, "id": disk.id},
                frameworks=[it["info"] for it in disk.frameworks.values()],
                tasks=[self.task(it) for it in disk.tasks.values()],
                executor_infos=[it["info"] for it in disk.executors.values()],
            )
        else:
            message["slave"] = info
        self.send(self.master, "ReregisterSlaveMessage" if disk.id else "RegisterSlaveMessage", message)
        self.node.later(1, self.register, attempt)

    def task(self, task):
        info, statuses = task["info"], [it["status"] for it in task["sent"]]
        record = {key: info[key] for key in ("name", "task_id", "slave_id", "resources", "labels", "container") if key in info}
        record.update(framework_id=task["framework"], state=task["state"], statuses=statuses)
        if "executor" in info:
            record["executor_id"] = info["executor"]["executor_id"]
        if statuses:
            record.update(status_update_state=statuses[-1]["state"], status_update_uuid=statuses[-1]["uuid"])
        return record

    def joined(self, message):
        again, self.registered = self.disk.id is not None, True
        if again and self.disk.id != message["slave_id"]:
            self.wrong("the agent %s is registered as %s", self.disk.id, message["slave_id"])
        self.disk.id = message["slave_id"]
        if message.get("connection", {}).get("total_ping_timeout_seconds", 0) <= 0:
            self.wrong("the master does not say how long it waits for pongs")
        if self.can("RESOURCE_PROVIDER"):
            self.send(
                self.master,
                "UpdateSlaveMessage",
                {
                    "slave_id": self.disk.id,
                    "update_oversubscribed_resources": False,
                    "resource_providers": {},
                    "resource_version_uuid": self.resource_version,
                    "operations": {"operations": [it["operation"] for it in self.disk.operations.values()]},
                },
            )
            for operation in self.disk.operations.values():
                self.send(self.master, "UpdateOperationStatusMessage", operation["report"])
        self.resend()

    def resend(self):
        for task in self.disk.tasks.values():
            self.send_first(task)

    def exited(self, peer):
        # Apache's agent only logs this, and waits for its detector to report the next leader.
        self.heard.append("exited " + peer)

    # -- messages

    def receive(self, sender, name, message):
        self.heard.append(name.removeprefix("internal."))
        handler = getattr(self, "on_" + name.removeprefix("internal."), None)
        if not handler:
            return self.wrong("%s is not for agents", name)
        from_anyone = (
            "PingSlaveMessage",
            "RegisterExecutorMessage",
            "ReregisterExecutorMessage",
            "StatusUpdateMessage",
            "ExecutorToFrameworkMessage",
            "FrameworkToExecutorMessage",
        )
        if sender != self.master and name.removeprefix("internal.") not in from_anyone:
            return self.wrong("%s is ignored: it comes from %s, not from %s", name, sender, self.master)
        once_registered = (
            "ShutdownExecutorMessage",
            "ShutdownFrameworkMessage",
            "UpdateFrameworkMessage",
            "StatusUpdateAcknowledgementMessage",
            "FrameworkToExecutorMessage",
            "ExecutorToFrameworkMessage",
        )
        if self.registered or name.removeprefix("internal.") not in once_registered:
            handler(sender, message)

    def on_SlaveRegisteredMessage(self, _, message):
        self.joined(message)

    def on_SlaveReregisteredMessage(self, _, message):
        self.joined(message)
        for framework in message.get("reconciliations", []):
            id = framework["framework_id"]
            is_aware = {"type": "PARTITION_AWARE"} in framework.get("framework", {}).get("capabilities", [])
            for status in framework["statuses"]:
                if (id, status["task_id"]) not in self.disk.tasks:
                    state = "TASK_DROPPED" if is_aware else "TASK_LOST"
                    self.update(id, status["task_id"], state, "SOURCE_SLAVE", reason="REASON_RECONCILIATION")

    def on_PingSlaveMessage(self, sender, message):
        self.pings += 1
        self.send(sender, "PongSlaveMessage", {})
        if self.registered and not message["connected"]:
            self.join()

    def on_ShutdownMessage(self, _, message):
        self.registered = False
        self.attempt += 1
        self.end_all()

    def on_UpdateFrameworkMessage(self, _, message):
        framework = self.disk.frameworks.get(message["framework_id"])
        if framework:
            framework.update(info=message.get("framework_info", framework["info"]), upid=message.get("pid"))
            self.resend()

    # -- operations on resources

    def on_CheckpointResourcesMessage(self, _, message):
        self.check_format(message.get("resources", []))
        self.disk.resources = message.get("resources", [])

    def on_ApplyOperationMessage(self, _, message):
        if not self.can("RESOURCE_PROVIDER"):
            return self.wrong("this version does not know operations")
        info, id = message["operation_info"], message["operation_uuid"]
        if message["resource_version_uuid"]["uuid"] != self.resource_version:
            self.wrong("an operation on other resources than the agent has")
        change = {
            "RESERVE": ("reserve", "resources"),
            "UNRESERVE": ("unreserve", "resources"),
            "CREATE": ("create", "volumes"),
            "DESTROY": ("destroy", "volumes"),
        }[info["type"]]
        for it in info[change[0]][change[1]]:
            it = {key: value for key, value in it.items() if key != "allocation_info"}
            if info["type"] in ("RESERVE", "CREATE"):
                if info["type"] == "CREATE":
                    whole = {key: value for key, value in it.items() if key != "disk"}
                    if whole not in self.disk.resources:
                        self.wrong("a volume on %s, which is not among %s", whole, self.disk.resources)
                    else:
                        self.disk.resources.remove(whole)
                self.disk.resources.append(it)
            elif it in self.disk.resources:
                self.disk.resources.remove(it)
                if info["type"] == "DESTROY":
                    self.disk.resources.append({key: value for key, value in it.items() if key != "disk"})
            else:
                self.wrong("%s of %s, which is not among %s", info["type"], it, self.disk.resources)
        status = {"state": "OPERATION_FINISHED", "uuid": uuid.uuid4().bytes, "slave_id": self.disk.id}
        if "id" in info:
            status["operation_id"] = info["id"]
        operation = {"info": info, "latest_status": status, "statuses": [status], "uuid": id, "slave_id": self.disk.id}
        report = {"slave_id": self.disk.id, "status": status, "latest_status": status, "operation_uuid": id}
        if "framework_id" in message:
            operation["framework_id"] = report["framework_id"] = message["framework_id"]
        self.disk.operations[id] = {"operation": operation, "report": report}
        self.send(self.master, "UpdateOperationStatusMessage", report)

    def on_AcknowledgeOperationStatusMessage(self, _, message):
        operation = self.disk.operations.pop(message["operation_uuid"], None)
        if not operation or operation["report"]["status"]["uuid"] != message["status_uuid"]:
            self.wrong("an acknowledgement for an unknown operation")

    def on_ReconcileOperationsMessage(self, _, message):
        for it in message.get("operations", []):
            self.send(
                self.master,
                "UpdateOperationStatusMessage",
                {"slave_id": self.disk.id, "operation_uuid": it["operation_uuid"], "status": {"state": "OPERATION_DROPPED"}},
            )
