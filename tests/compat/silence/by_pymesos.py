"""A framework on pymesos that sends nothing while its only task runs.

Usage: by_pymesos.py HOST:PORT SECONDS. Agents start the same program as the executor. The scheduler exits with 0 if the task
finishes and neither scheduler nor executor was disconnected.
"""

import os
import pwd
import queue
import sys
import threading

from pymesos import Executor, MesosExecutorDriver, MesosSchedulerDriver, Scheduler, decode_data, encode_data


def scalar(name, amount):
    return {"name": name, "type": "SCALAR", "scalar": {"value": amount}}


class SilentScheduler(Scheduler):
    def __init__(self, seconds):
        self.seconds = seconds
        self.launched = False
        # Gets None when the task has finished, or an error.
        self.end = queue.Queue()

    def resourceOffers(self, driver, offers):
        if self.launched:
            return
        self.launched = True
        executor = {
            "executor_id": {"value": "silent"},
            "framework_id": {"value": driver.framework_id},
            "command": {"value": "exec %s %s" % (sys.executable, os.path.abspath(__file__))},
            "resources": [scalar("cpus", 0.1)],
        }
        task = {
            "name": "silence",
            "task_id": {"value": "silence"},
            "agent_id": offers[0]["agent_id"],
            "executor": executor,
            "data": encode_data(str(self.seconds).encode()),
            "resources": [scalar("cpus", 0.1)],
        }
        driver.launchTasks(offers[0]["id"], [task])
        # No more offers, so that the connection is silent while the task runs.
        driver.suppressOffers()

    def statusUpdate(self, driver, status):
        print(status["state"], status.get("message", ""), flush=True)
        if status["state"] != "TASK_RUNNING":
            self.end.put(None if status["state"] == "TASK_FINISHED" else "the task did not finish")

    def disconnected(self, driver):
        self.end.put("the master has closed the connection")

    def error(self, driver, message):
        self.end.put("error from the master: %s" % message)


class SilentExecutor(Executor):
    def launchTask(self, driver, task):
        self.update(driver, task, "TASK_RUNNING")
        seconds = float(decode_data(task["data"]))
        threading.Timer(seconds, self.update, (driver, task, "TASK_FINISHED")).start()

    @staticmethod
    def update(driver, task, state):
        try:
            driver.sendStatusUpdate({"task_id": task["task_id"], "state": state})
        except Exception as error:
            # An exception in this thread would be lost. The agent reports the executor's exit.
            print("cannot report %s to the agent: %r" % (state, error), file=sys.stderr, flush=True)
            os._exit(1)


def main():
    if len(sys.argv) == 1:
        MesosExecutorDriver(SilentExecutor()).run()
        return 0
    scheduler = SilentScheduler(float(sys.argv[2]))
    framework = {"user": pwd.getpwuid(os.getuid()).pw_name, "name": "silence (pymesos)"}
    driver = MesosSchedulerDriver(scheduler, framework, sys.argv[1])
    driver.start()
    error = scheduler.end.get()
    driver.stop()
    driver.join()
    if error:
        print(error, file=sys.stderr, flush=True)
    return 1 if error else 0


if __name__ == "__main__":
    sys.exit(main())
