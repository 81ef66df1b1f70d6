"""Task validation and forwarding to agents in the fake master."""


def first(*checks):
    """Returns the message of the first check whose condition is true."""
    return next((text for is_wrong, text in checks if is_wrong), None)


class Launches:
    def launch(self, framework, agent, role, rest, task):
        executor, key = task.get("executor"), (framework.id, task["task_id"])
        if executor:
            executor.setdefault("framework_id", framework.id)
        known = executor and agent.executors.get((framework.id, executor["executor_id"]))
        problem = self.problem(framework, agent, task) or first(
            (bool(executor) == ("command" in task), "either a command or an executor is needed"),
            (
                executor and (executor["framework_id"] != framework.id or "command" not in executor),
                "the executor is not complete",
            ),
            (known and executor != known, "the executor has changed"),
        )
        needed = task.get("resources", []) + (executor.get("resources", []) if executor and not known else [])
        if problem := problem or rest.take(needed):
            return self.refuse(framework, [task], problem, "REASON_TASK_INVALID")
        self.stage(agent, role, key, task, executor)
        message = {
            "framework_id": framework.id,
            "pid": framework.upid,
            "task": task,
            **self.launched(framework, agent, not known),
        }
        self.send(agent.upid, "RunTaskMessage", message)

    def launch_group(self, framework, agent, role, rest, group):
        executor, tasks = group["executor"], group["task_group"]["tasks"]
        known = (framework.id, executor["executor_id"]) in agent.executors
        had = {it["name"] for it in executor.get("resources", [])}
        problem = next((it for it in (self.problem(framework, agent, task) for task in tasks) if it), None) or first(
            (executor.get("type") not in ("DEFAULT", "CUSTOM"), "the executor has no type"),
            (executor.get("framework_id") != framework.id, "the executor does not name its framework"),
            (executor.get("type") == "DEFAULT" and "command" in executor, "the default executor has a command"),
            (not {"cpus", "mem", "disk"} <= had, "the executor needs cpus, mem and disk"),
            (any(task.get("executor", executor) != executor for task in tasks), "a task has another executor"),
        )
        needed = [it for task in tasks for it in task.get("resources", [])] + ([] if known else executor["resources"])
        if problem := problem or rest.take(needed):
            return self.refuse(framework, tasks, problem, "REASON_TASK_GROUP_INVALID")
        for task in tasks:
            task["executor"] = executor
            self.stage(agent, role, (framework.id, task["task_id"]), task, executor)
        message = {"executor": executor, "task_group": {"tasks": tasks}, **self.launched(framework, agent, not known)}
        self.send(agent.upid, "RunTaskGroupMessage", message)

    def problem(self, framework, agent, task):
        return first(
            (task["slave_id"] != agent.id, "this is another agent"),
            ((framework.id, task["task_id"]) in agent.tasks, "the task's id is in use"),
            (not task.get("resources"), "there are no resources"),
        )

    def refuse(self, framework, tasks, problem, reason):
        for task in tasks:
            self.wrong("the task %s is refused: %s", task["task_id"], problem)
            self.report(framework, task["task_id"], "TASK_ERROR", reason=reason, message=problem)

    def stage(self, agent, role, key, task, executor):
        for it in task["resources"] + (executor or {}).get("resources", []):
            it["allocation_info"] = {"role": role}
        record = {"name": task["name"], "task_id": key[1], "framework_id": key[0], "slave_id": agent.id}
        agent.tasks[key] = {**record, "state": "TASK_STAGING", "resources": task["resources"]}
        if executor:
            agent.executors[key[0], executor["executor_id"]] = executor

    def launched(self, framework, agent, is_new):
        """Returns the fields that both launch messages have in common."""
        more = {"framework": framework.info}
        if not self.old:
            more["launch_executor"] = is_new
            if agent.resource_version:
                more["resource_version_uuids"] = [{"uuid": agent.resource_version}]
        return more
