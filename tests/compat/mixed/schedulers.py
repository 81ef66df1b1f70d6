"""The scheduler-facing part of the fake master: registration, offers, and calls."""

import time

from launches import Launches
from resources import Pool

ENDED = (
    "TASK_FINISHED",
    "TASK_FAILED",
    "TASK_KILLED",
    "TASK_ERROR",
    "TASK_LOST",
    "TASK_DROPPED",
    "TASK_GONE",
    "TASK_GONE_BY_OPERATOR",
)
# How Apache Mesos writes a PID that is not set.
NULL_PID = "@0.0.0.0:0"


class Framework:
    def __init__(self, id, upid, info):
        self.id, self.upid, self.info, self.connected, self.active = id, upid, info, bool(upid), bool(upid)
        self.suppressed, self.refused = False, {}

    def can(self, capability):
        return {"type": capability} in self.info.get("capabilities", [])

    def role(self):
        return self.info.get("roles", ["*"])[0] if self.can("MULTI_ROLE") else self.info.get("role", "*")


class Schedulers(Launches):
    # -- registration

    def on_DeactivateFrameworkMessage(self, sender, message):
        self.frameworks[message["framework_id"]].active = False
        self.rescind(lambda offer: offer["framework_id"] == message["framework_id"])

    def subscribe(self, sender, call):
        info, id = call["subscribe"]["framework_info"], call.get("framework_id")
        refuse = lambda message: self.send(sender, "FrameworkErrorMessage", {"message": message})
        if info.get("id") != id:
            self.wrong("SUBSCRIBE names two ids: %s and %s", info.get("id"), id)
            return refuse("Failed to validate scheduler::Call")
        if not self.may(sender):
            return refuse("Framework at %s is not authenticated" % sender)
        if self.accounts and info.setdefault("principal", self.authenticated[sender]) != self.authenticated[sender]:
            return refuse("Framework principal does not match authenticated principal")
        if "role" in info and {"type": "MULTI_ROLE"} in info.get("capabilities", []):
            self.wrong("a framework with MULTI_ROLE has the single role %s", info["role"])
        if id in self.completed:
            return refuse("Framework has been removed")
        for framework in self.frameworks.values():
            if not id and framework.upid == sender:
                return self.registered(framework, "FrameworkRegisteredMessage")
        if not id:
            id = "%s-%04d" % (self.id, len(self.frameworks))
        known = self.frameworks.get(id)
        if known and known.upid not in ("", sender) and not call["subscribe"].get("force"):
            return refuse("Framework failed over")
        if known and known.upid not in ("", sender):
            self.send(known.upid, "FrameworkErrorMessage", {"message": "Framework failed over"})
        self.rescind(lambda offer: offer["framework_id"] == id)
        framework = self.frameworks[id] = Framework(id, sender, {**info, "id": id})
        self.node.link("master", sender)
        again = known and known.upid == sender and not call["subscribe"].get("force")
        self.registered(framework, "FrameworkReregisteredMessage" if again else "FrameworkRegisteredMessage")
        for agent in self.agents.values():
            self.introduce(framework, agent)

    def registered(self, framework, name):
        self.send(framework.upid, name, {"framework_id": framework.id, "master_info": self.info()})

    def remove_if_gone(self, framework):
        if not framework.connected and self.frameworks.get(framework.id) is framework:
            self.remove(framework)

    def remove(self, framework):
        del self.frameworks[framework.id]
        self.completed.add(framework.id)
        self.rescind(lambda offer: offer["framework_id"] == framework.id)
        for agent in self.agents.values():
            self.send(agent.upid, "ShutdownFrameworkMessage", {"framework_id": framework.id})
            for key in [key for key in agent.tasks if key[0] == framework.id]:
                task = agent.tasks.pop(key)
                if task["state"] not in ENDED:
                    agent.free.add(task["resources"])

    # -- offers

    def allocate(self):
        """Offers each agent's free resources to the next framework that accepts offers."""
        for agent in self.agents.values():
            wanting = [
                it
                for it in self.frameworks.values()
                if it.active and it.connected and not it.suppressed and it.refused.get(agent.id, 0) < time.monotonic()
            ]
            free = agent.free.list()
            if agent.id in self.draining:
                continue
            if not agent.connected or not wanting or not {"cpus", "mem"} <= {it["name"] for it in free}:
                continue
            framework = wanting[self.counter % len(wanting)]
            self.counter += 1
            agent.free.take(free)
            self.offer(framework, agent, free)
        self.node.later(0.05, self.allocate)

    def offer(self, framework, agent, resources):
        id, role = "%s-O%d" % (self.id, self.counter), {"role": framework.role()}
        self.offers[id] = {"framework_id": framework.id, "slave_id": agent.id, "resources": resources, "role": framework.role()}
        host, port = agent.upid.split("@")[1].split(":")
        offer = {
            "id": id,
            "framework_id": framework.id,
            "slave_id": agent.id,
            "hostname": agent.info["hostname"],
            "resources": resources,
            "attributes": agent.info.get("attributes", []),
            "executor_ids": [executor for owner, executor in agent.executors if owner == framework.id],
            "url": {
                "scheme": "http",
                "address": {"hostname": agent.info["hostname"], "ip": host, "port": int(port)},
                "path": "/slave(1)",
            },
        }
        if framework.can("MULTI_ROLE"):
            offer.update(allocation_info=role, resources=[{**it, "allocation_info": role} for it in resources])
        self.send(framework.upid, "ResourceOffersMessage", {"offers": [offer], "pids": [agent.upid]})

    def rescind(self, which):
        for id, offer in list(self.offers.items()):
            if which(offer):
                del self.offers[id]
                self.give_back(offer)
                if (framework := self.frameworks.get(offer["framework_id"])) and framework.connected:
                    self.send(framework.upid, "RescindResourceOfferMessage", {"offer_id": id})

    def give_back(self, offer):
        if offer["slave_id"] in self.agents:
            self.agents[offer["slave_id"]].free.add(offer["resources"])

    # -- calls

    def call(self, sender, call):
        kind = call.get("type", "UNKNOWN")
        if kind == "SUBSCRIBE":
            return self.subscribe(sender, call)
        framework = self.frameworks.get(call.get("framework_id"))
        if not framework or framework.upid != sender:
            return  # Dropped silently.
        if not framework.connected:
            return self.send(sender, "FrameworkErrorMessage", {"message": "Framework disconnected"})
        body = call.get(kind.lower())
        if body is None and kind not in ("TEARDOWN", "REVIVE", "SUPPRESS"):
            return self.wrong("a call of type %s without its content", kind)
        handler = getattr(self, "call_" + kind, None)
        if handler:
            handler(framework, body or {})
        else:
            self.wrong("a driver sends the call %s", kind)

    def call_TEARDOWN(self, framework, _):
        self.remove(framework)

    def call_REVIVE(self, framework, _):
        framework.suppressed, framework.refused = False, {}

    def call_SUPPRESS(self, framework, _):
        framework.suppressed = True

    def call_DECLINE(self, framework, decline):
        self.call_ACCEPT(framework, {**decline, "operations": []})

    def call_ACCEPT(self, framework, accept):
        offers = [self.offers.pop(id, None) for id in accept.get("offer_ids", [])]
        launches = [it.get("launch", {}).get("task_infos", []) for it in accept["operations"]]
        groups = [it["launch_group"] for it in accept["operations"] if "launch_group" in it]
        agent = self.agents.get(offers[0]["slave_id"]) if offers and offers[0] else None
        if (
            not agent
            or None in offers
            or {it["framework_id"] for it in offers} != {framework.id}
            or len({it["slave_id"] for it in offers}) > 1
        ):
            for task in sum(launches + [it["task_group"]["tasks"] for it in groups], []):
                self.report(framework, task["task_id"], "TASK_LOST", reason="REASON_INVALID_OFFERS")
            return [self.give_back(it) for it in offers if it]
        rest = Pool(it for offer in offers for it in offer["resources"])
        for operation in accept["operations"]:
            if operation.get("type") not in ("LAUNCH", "LAUNCH_GROUP"):
                self.wrong("the operation %s", operation)
        for task in sum(launches, []):
            self.launch(framework, agent, offers[0]["role"], rest, task)
        for group in groups:
            self.launch_group(framework, agent, offers[0]["role"], rest, group)
        agent.free.add(rest.list())
        framework.refused[agent.id] = time.monotonic() + accept.get("filters", {}).get("refuse_seconds", 5)

    def find(self, framework, task_id):
        return next((agent for agent in self.agents.values() if (framework.id, task_id) in agent.tasks), None)

    def call_KILL(self, framework, kill):
        if agent := self.find(framework, kill["task_id"]):
            agent.killed.add((framework.id, kill["task_id"]))
            message = {"framework_id": framework.id, **{key: kill[key] for key in ["task_id", "kill_policy"] if key in kill}}
            if agent.connected:
                self.send(agent.upid, "KillTaskMessage", message)
        else:
            self.call_RECONCILE(framework, {"tasks": [kill]})

    def call_ACKNOWLEDGE(self, framework, message):
        agent, key = self.agents.get(message["slave_id"]), (framework.id, message["task_id"])
        if agent and not agent.connected:
            return
        task = agent.tasks.get(key) if agent else None
        if len(message["uuid"]) != 16 or not task or message["uuid"] != task.get("status_update_uuid"):
            # An update that the agent has retried is acknowledged twice.
            if (key, message["uuid"]) in self.forwarded:
                return
            return self.wrong("an acknowledgement for an update that was not sent: %s", message)
        if task["status_update_state"] in ENDED:
            del agent.tasks[key]
            self.ended.add(key)
        self.send(agent.upid, "StatusUpdateAcknowledgementMessage", {"framework_id": framework.id, **message})

    def call_RECONCILE(self, framework, reconcile):
        tasks = {
            key[1]: task["state"] for it in self.agents.values() for key, task in it.tasks.items() if key[0] == framework.id
        }
        # Agents recovered from the registry may still reregister with the task.
        missing = self.admitted - set(self.agents)
        for asked in reconcile.get("tasks", []) or [{"task_id": id} for id in tasks]:
            if asked["task_id"] in tasks or not missing or asked.get("slave_id", next(iter(missing))) not in missing:
                state = tasks.get(asked["task_id"], "TASK_LOST")
                self.report(framework, asked["task_id"], state, reason="REASON_RECONCILIATION")

    def call_MESSAGE(self, framework, message):
        if agent := self.agents.get(message["slave_id"]):
            self.send(agent.upid, "FrameworkToExecutorMessage", {"framework_id": framework.id, **message})

    def call_SHUTDOWN(self, framework, message):
        if agent := self.agents.get(message["slave_id"]):
            self.send(
                agent.upid, "ShutdownExecutorMessage", {"framework_id": framework.id, "executor_id": message["executor_id"]}
            )

    def call_UPDATE_FRAMEWORK(self, framework, update):
        framework.info = {**update["framework_info"], "id": framework.id}
        for agent in self.agents.values():
            self.introduce(framework, agent)

    def report(self, framework, task_id, state, **more):
        """An update generated by the master. It has no uuid, and must not be acknowledged."""
        status = {"task_id": task_id, "state": state, "source": "SOURCE_MASTER", "timestamp": time.time(), **more}
        update = {"framework_id": framework.id}
        if agent := self.find(framework, task_id):
            update["slave_id"] = status["slave_id"] = agent.id
        self.send(
            framework.upid,
            "StatusUpdateMessage",
            {"update": {**update, "status": status, "timestamp": status["timestamp"]}, "pid": NULL_PID},
        )
