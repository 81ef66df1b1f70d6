"""The part of the fake agent that runs tasks and executors, and reports their states."""

import os
import shlex
import signal
import subprocess
import threading
import time
import uuid

ENDED = ("TASK_FINISHED", "TASK_FAILED", "TASK_KILLED", "TASK_ERROR", "TASK_LOST", "TASK_DROPPED", "TASK_GONE")


class Workload:
    # -- launches

    def on_RunTaskMessage(self, _, message):
        self.check_launch(message, message["task"])
        task = message["task"]
        self.launch(message, message["framework"], task, task.get("executor"))

    def on_RunTaskGroupMessage(self, _, message):
        """The fake default executor runs the tasks, and exits after the last task."""
        framework, executor = message["framework"], message["executor"]
        self.disk.executors[framework["id"], executor["executor_id"]] = {"info": executor, "upid": None, "queued": []}
        for task in message["task_group"]["tasks"]:
            self.check_launch(message, {key: value for key, value in task.items() if key != "executor"})
            self.launch(message, framework, task, None)

    def check_launch(self, message, task):
        if "id" not in message["framework"]:
            self.wrong("a task without the id of its framework")
        if task["slave_id"] != self.disk.id:
            self.wrong("a task for the agent %s", task["slave_id"])
        if ("executor" in task) == ("command" in task):
            self.wrong("a task needs either a command or an executor")
        versions = [it["uuid"] for it in message.get("resource_version_uuids", []) if "resource_provider_id" not in it]
        if self.can("RESOURCE_PROVIDER") and versions != [self.resource_version]:
            self.wrong("a task for other resources than the agent has")
        self.check_resources(task["resources"])

    def check_format(self, resources):
        """Checks that the emulated agent version supports these resources."""
        for it in resources:
            if it.get("reservations") and (not self.can("RESERVATION_REFINEMENT") or "role" in it or "reservation" in it):
                self.wrong("this version does not know the reservations of %s", it)

    def check_resources(self, resources):
        """Persistent volumes must already exist on the agent."""
        self.check_format(resources)
        for it in resources:
            it = {key: value for key, value in it.items() if key != "allocation_info"}
            if it.get("disk", {}).get("persistence") and it not in self.disk.resources:
                self.wrong("%s is not among %s", it, self.disk.resources)

    def launch(self, message, framework, info, executor):
        if self.draining:
            return self.wrong("a task for an agent that is drained")
        disk, id = self.disk, framework["id"]
        disk.frameworks[id] = {"info": framework, "upid": message.get("pid")}
        task = {"framework": id, "info": info, "state": "TASK_STAGING", "waiting": [], "sent": [], "process": None}
        disk.tasks[id, info["task_id"]] = task
        if not executor:
            if message.get("launch_executor") is False and "executor" not in info:
                self.wrong("a command always needs an executor of its own")
            return self.run_command(task)
        key = id, executor["executor_id"]
        if self.can("RESOURCE_PROVIDER") and message.get("launch_executor") is not (key not in disk.executors):
            self.wrong(
                "launch_executor is %s for %s, which runs: %s", message.get("launch_executor"), key, key in disk.executors
            )
        if key not in disk.executors:
            disk.executors[key] = {"info": executor, "upid": None, "queued": []}
            self.start_executor(id, executor)
        if disk.executors[key]["upid"]:
            self.pass_on(task, disk.executors[key])
        else:
            disk.executors[key]["queued"].append(task)

    # -- commands

    def spawn(self, command, name, environment, ended):
        sandbox = os.path.join(self.disk.folder, name)
        os.makedirs(sandbox, exist_ok=True)
        for uri in command.get("uris", []):
            path = os.path.join(sandbox, uri["output_file"])
            os.makedirs(os.path.dirname(path), exist_ok=True)
            subprocess.run(["curl", "--silent", "--show-error", "--fail", "--output", path, uri["value"]], check=True)
            os.chmod(path, 0o755 if uri.get("executable") else 0o644)
        variables = {it["name"]: it["value"] for it in command.get("environment", {}).get("variables", []) if "value" in it}
        line = ["/bin/sh", "-c", command["value"]] if command.get("shell", True) else command["arguments"]
        with open(os.path.join(sandbox, "stdout"), "ab") as out, open(os.path.join(sandbox, "stderr"), "ab") as error:
            process = subprocess.Popen(
                line,
                executable=None if command.get("shell", True) else command["value"],
                cwd=sandbox,
                start_new_session=True,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=error,
                env={
                    "PATH": os.environ["PATH"],
                    "MESOS_SANDBOX": sandbox,
                    "MESOS_DIRECTORY": sandbox,
                    **environment,
                    **variables,
                },
            )
        # Notify the current agent, which may have restarted since the launch.
        disk = self.disk
        threading.Thread(
            target=lambda: (process.wait(), disk.agent.node.events.put(lambda: ended(disk.agent, process))), daemon=True
        ).start()
        return process

    def run_command(self, task):
        key = task["framework"], task["info"]["task_id"]

        def ended(agent, process):
            state = "TASK_KILLED" if task.get("killed") else "TASK_FAILED" if process.returncode else "TASK_FINISHED"
            agent.update(*key, state, message="Command exited with status %d" % process.returncode)
            others = [it for it in agent.disk.tasks.values() if it["framework"] == key[0] and it["state"] not in ENDED]
            if "executor" in task["info"] and not others:
                agent.executor_ended(key[0], task["info"]["executor"]["executor_id"], 0)

        self.update(*key, "TASK_STARTING")
        task["process"] = self.spawn(task["info"]["command"], shlex.quote(key[1]), {}, ended)
        self.update(*key, "TASK_RUNNING")

    # -- executors

    def executor_ended(self, framework, id, status):
        self.disk.executors.pop((framework, id), None)
        message = {"slave_id": self.disk.id, "framework_id": framework, "executor_id": id, "status": status}
        self.send(self.master, "ExitedExecutorMessage", message)

    def start_executor(self, framework, info):
        key = framework, info["executor_id"]

        def ended(agent, process):
            for task in list(agent.disk.tasks.values()):
                mine = task["framework"] == framework and task["info"].get("executor", {}).get("executor_id") == key[1]
                if mine and task["state"] not in ENDED:
                    agent.update(
                        framework, task["info"]["task_id"], "TASK_FAILED", "SOURCE_SLAVE", reason="REASON_EXECUTOR_TERMINATED"
                    )
            agent.executor_ended(*key, process.returncode << 8)

        endpoint = "127.0.0.1:%d" % self.node.port
        environment = {
            "MESOS_FRAMEWORK_ID": framework,
            "MESOS_EXECUTOR_ID": key[1],
            "MESOS_SLAVE_ID": self.disk.id,
            "MESOS_SLAVE_PID": self.upid,
            "MESOS_AGENT_ENDPOINT": endpoint,
            "MESOS_CHECKPOINT": "1",
            "MESOS_RECOVERY_TIMEOUT": "15mins",
            "MESOS_SUBSCRIPTION_BACKOFF_MAX": "2secs",
            "LIBPROCESS_PORT": "0",
            "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD": "5secs",
            "MESOS_HTTP_COMMAND_EXECUTOR": "0",
            "LIBPROCESS_IP": "127.0.0.1",
        }
        self.disk.executors[key]["process"] = self.spawn(info["command"], shlex.quote(key[1]), environment, ended)

    def pass_on(self, task, executor):
        framework = self.disk.frameworks[task["framework"]]
        self.send(
            executor["upid"],
            "RunTaskMessage",
            {
                "framework_id": task["framework"],
                "framework": framework["info"],
                "task": task["info"],
                "pid": framework["upid"] or "",
            },
        )

    def on_RegisterExecutorMessage(self, sender, message):
        key = message["framework_id"], message["executor_id"]
        executor = self.disk.executors.get(key)
        if not executor or executor["upid"]:
            return self.wrong("the executor %s registers, but was not expected", key)
        executor["upid"] = sender
        self.node.link("slave(1)", sender)
        self.send(
            sender,
            "ExecutorRegisteredMessage",
            {
                "executor_info": {**executor["info"], "framework_id": key[0]},
                "framework_id": key[0],
                "slave_id": self.disk.id,
                "framework_info": self.disk.frameworks[key[0]]["info"],
                "slave_info": {"hostname": "127.0.0.1", "id": self.disk.id},
            },
        )
        for task in executor["queued"]:
            self.pass_on(task, executor)
        executor["queued"] = []

    def on_ReregisterExecutorMessage(self, sender, message):
        key = message["framework_id"], message["executor_id"]
        if key not in self.disk.executors:
            return self.wrong("the executor %s comes back, but never was here", key)
        self.disk.executors[key]["upid"] = sender
        self.node.link("slave(1)", sender)
        self.send(
            sender,
            "ExecutorReregisteredMessage",
            {"slave_id": self.disk.id, "slave_info": {"hostname": "127.0.0.1", "id": self.disk.id}},
        )
        for update in message.get("updates", []):
            self.on_StatusUpdateMessage(sender, {"update": update, "pid": sender})

    def on_ExecutorToFrameworkMessage(self, _, message):
        upid = self.disk.frameworks[message["framework_id"]]["upid"]
        self.send(upid or self.master, "ExecutorToFrameworkMessage", message)

    def on_FrameworkToExecutorMessage(self, _, message):
        executor = self.disk.executors.get((message["framework_id"], message["executor_id"]))
        if executor and executor["upid"]:
            self.send(executor["upid"], "FrameworkToExecutorMessage", message)

    # -- status updates

    def update(self, framework, task_id, state, source="SOURCE_EXECUTOR", **more):
        status = {
            "task_id": task_id,
            "state": state,
            "source": source,
            "slave_id": self.disk.id,
            "timestamp": time.time(),
            "uuid": uuid.uuid4().bytes,
            "container_status": {"container_id": {"value": str(uuid.uuid4())}},
            **more,
        }
        if source == "SOURCE_EXECUTOR":
            info = self.disk.tasks[framework, task_id]["info"]
            status["executor_id"] = info.get("executor", {}).get("executor_id", task_id)
        self.take(framework, status)

    def take(self, framework, status):
        task = self.disk.tasks.get((framework, status["task_id"]))
        if not task:  # The master asks for a task that the agent never got.
            task = {
                "framework": framework,
                "info": {"name": "", "task_id": status["task_id"], "slave_id": self.disk.id},
                "state": "TASK_STAGING",
                "waiting": [],
                "sent": [],
                "process": None,
            }
            self.disk.tasks[framework, status["task_id"]] = task
        if task["state"] in ENDED or status["uuid"] in [it["status"]["uuid"] for it in task["waiting"] + task["sent"]]:
            return
        task["state"] = status["state"]
        update = {
            "framework_id": framework,
            "slave_id": self.disk.id,
            "status": status,
            "timestamp": status["timestamp"],
            "uuid": status["uuid"],
        }
        if "executor_id" in status:
            update["executor_id"] = status["executor_id"]
        task["waiting"].append(update)
        if len(task["waiting"]) == 1:
            self.send_first(task)

    def send_first(self, task):
        """Sends the oldest update that is not acknowledged."""
        if self.registered and task["waiting"]:
            update = {**task["waiting"][0], "latest_state": task["state"]}
            task["sent"] = [it for it in task["sent"] if it["uuid"] != update["uuid"]] + [update]
            self.send(self.master, "StatusUpdateMessage", {"update": update, "pid": self.upid})

    def on_StatusUpdateMessage(self, sender, message):
        """Handles an executor's status update, and acknowledges it on receipt."""
        update = message["update"]
        if "uuid" not in update:
            return self.wrong("an executor sends an update without a uuid")
        executor = {} if "executor_id" not in update else {"executor_id": update["executor_id"]}
        self.take(
            update["framework_id"],
            {**update["status"], "uuid": update["uuid"], "source": "SOURCE_EXECUTOR", "slave_id": self.disk.id, **executor},
        )
        self.send(
            sender,
            "StatusUpdateAcknowledgementMessage",
            {
                "slave_id": self.disk.id,
                "framework_id": update["framework_id"],
                "task_id": update["status"]["task_id"],
                "uuid": update["uuid"],
            },
        )

    def on_StatusUpdateAcknowledgementMessage(self, _, message):
        key = message["framework_id"], message["task_id"]
        task = self.disk.tasks.get(key)
        if not task or not task["waiting"] or task["waiting"][0]["uuid"] != message["uuid"]:
            return self.heard.append("a second acknowledgement")
        ended = task["waiting"].pop(0)["status"]["state"] in ENDED
        if ended:
            del self.disk.tasks[key]
        else:
            self.send_first(task)

    # -- termination

    def on_KillTaskMessage(self, _, message):
        task = self.disk.tasks.get((message["framework_id"], message["task_id"]))
        if not task:
            return self.update(
                message["framework_id"], message["task_id"], "TASK_DROPPED", "SOURCE_SLAVE", reason="REASON_EXECUTOR_TERMINATED"
            )
        self.kill(task)

    def kill(self, task):
        task["killed"] = True
        if task["process"]:
            signal_all(task["process"])
        else:
            executor = self.disk.executors[task["framework"], task["info"]["executor"]["executor_id"]]
            self.send(
                executor["upid"], "KillTaskMessage", {"framework_id": task["framework"], "task_id": task["info"]["task_id"]}
            )

    def on_ShutdownExecutorMessage(self, _, message):
        executor = self.disk.executors.get((message["framework_id"], message["executor_id"]))
        if executor and executor["upid"]:
            self.send(executor["upid"], "ShutdownExecutorMessage", message)

    def end_all(self):
        for it in [*self.disk.tasks.values(), *self.disk.executors.values()]:
            it.get("process") and signal_all(it["process"])

    def on_ShutdownFrameworkMessage(self, _, message):
        """Kills everything that the framework runs, without sending status updates."""
        id = message["framework_id"]
        for key in [key for key in self.disk.tasks if key[0] == id]:
            process = self.disk.tasks.pop(key)["process"]
            process and signal_all(process)
        for key, executor in self.disk.executors.items():
            if key[0] == id and executor["upid"]:
                self.send(executor["upid"], "ShutdownExecutorMessage", {})
        self.disk.frameworks.pop(id, None)

    def on_DrainSlaveMessage(self, _, message):
        if not self.can("AGENT_DRAINING"):
            self.wrong("this version cannot be drained")
        self.draining = message["config"]
        for task in list(self.disk.tasks.values()):
            self.kill(task)


def signal_all(process):
    """Kills a task and its child processes."""
    try:
        os.killpg(process.pid, signal.SIGTERM)
    except ProcessLookupError:
        pass
