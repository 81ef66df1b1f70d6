"""Computes pi on a cluster, with a scheduler on unmodified pymesos.

Usage: pi_scheduler.py MASTER[,MASTER...] [TASKS] [POINTS]

pi_executor.py runs the tasks. It sends each result as a framework message, and again with the last status update. Exits
with 0 if pi is correct; with 1 if it is not, or after a timeout.

Registers with the first MASTER, then follows the leader. Calls to a master that dies are lost, so the scheduler regularly
reconciles its tasks.
"""

import math
import os
import pwd
import sys
import threading
import uuid

from pymesos import MesosSchedulerDriver, Scheduler, decode_data, encode_data

from leader import LeaderDetector

CPUS, MEM = 0.5, 64
HERE = os.path.dirname(os.path.abspath(__file__))
# The reconciliation interval, in seconds.
RECONCILIATION_INTERVAL = 3.0
# The states of tasks that have to run again. An unreachable task may come back.
FAILED_STATES = (
    "TASK_FAILED", "TASK_LOST", "TASK_KILLED", "TASK_DROPPED", "TASK_GONE", "TASK_GONE_BY_OPERATOR", "TASK_UNKNOWN",
)


class Driver(MesosSchedulerDriver):
    # The timeout of a call in seconds. By default pymesos waits a day, and cannot change the master meanwhile.
    CALL_TIMEOUT = 2

    def _get_conn(self):
        connection = super()._get_conn()
        if connection is not None:
            connection.timeout = self.CALL_TIMEOUT
        return connection


class PiScheduler(Scheduler):
    def __init__(self, n_tasks, n_points):
        self.waiting = list(range(n_tasks))
        self.n_tasks = n_tasks
        self.n_points = n_points
        self.inside = {}
        self.n_messages = 0
        self.states = {}
        self.started = {}  # task id -> index
        self.running = {}  # the started tasks that have not terminated
        self.finished = set()
        self.failure = None
        self.lock = threading.RLock()
        self.done = threading.Event()
        python = sys.executable
        self.executor = {
            "executor_id": {"value": "pi-executor"},
            "name": "pi executor",
            "framework_id": None,
            "command": {"value": "%s %s" % (python, os.path.join(HERE, "pi_executor.py"))},
            "resources": [scalar("cpus", 0.1), scalar("mem", 32)],
        }

    def registered(self, driver, framework_id, master_info):
        print("registered as %s at %s:%s" % (framework_id["value"], master_info["hostname"], master_info["port"]), flush=True)
        self.executor["framework_id"] = framework_id

    def reregistered(self, driver, master_info):
        print("registered again at %s:%s" % (master_info["hostname"], master_info["port"]), flush=True)

    def resourceOffers(self, driver, offers):
        with self.lock:
            for offer in offers:
                cpus, mem = amount(offer, "cpus") - 0.1, amount(offer, "mem") - 32
                tasks = []
                while self.waiting and cpus >= CPUS and mem >= MEM:
                    index = self.waiting.pop()
                    cpus, mem = cpus - CPUS, mem - MEM
                    tasks.append(self.task(index, offer))
                if tasks:
                    tell(driver.launchTasks, offer["id"], tasks)
                else:
                    tell(driver.declineOffer, offer["id"], {"refuse_seconds": 1})

    def task(self, index, offer):
        task_id = "pi-%d-%s" % (index, uuid.uuid4())
        self.started[task_id] = self.running[task_id] = index
        return {
            "task_id": {"value": task_id},
            "name": "pi %d" % index,
            "agent_id": offer["agent_id"],
            "executor": self.executor,
            "data": encode_data(("%d %d" % (index, self.n_points)).encode()),
            "resources": [scalar("cpus", CPUS), scalar("mem", MEM)],
        }

    def frameworkMessage(self, driver, executor_id, agent_id, message):
        with self.lock:
            self.n_messages += 1
            self.result(message)

    def result(self, data):
        index, inside = decode_data(data).split()
        self.inside[int(index)] = int(inside)

    def statusUpdate(self, driver, status):
        task_id, state = status["task_id"]["value"], status["state"]
        with self.lock:
            index = self.started[task_id]
            print("task %d: %s" % (index, state), flush=True)
            self.states.setdefault(task_id, []).append(state)
            if state == "TASK_FINISHED":
                self.running.pop(task_id, None)
                if "data" in status:
                    self.result(status["data"])
                    self.finished.add(index)
                    # The task was presumed lost, and may be queued for a relaunch.
                    self.waiting = [other for other in self.waiting if other != index]
                if len(self.finished) == self.n_tasks:
                    self.done.set()
            elif state in FAILED_STATES and self.running.pop(task_id, None) is not None and index not in self.finished:
                print("task %d runs again: %s" % (index, status.get("message", "")), flush=True)
                self.waiting.append(index)
                tell(driver.reviveOffers)
            elif state == "TASK_ERROR":
                self.fail("task %d: %s" % (index, status.get("message", "")))
        tell(driver.acknowledgeStatusUpdate, status)

    def reconcile(self, driver):
        """Reconciles all running tasks: a launch or an update may have been lost with a master."""
        with self.lock:
            tasks = [{"task_id": {"value": task_id}} for task_id in self.running]
            if tasks:
                tell(driver.reconcileTasks, tasks)

    def error(self, driver, message):
        self.fail("error from the master: %s" % message)

    def fail(self, reason):
        self.failure = reason
        self.done.set()


def tell(call, *arguments):
    """Calls the master and ignores errors, which are normal during a failover. Otherwise pymesos would abort."""
    try:
        call(*arguments)
    except Exception as error:
        print("%s: %s" % (call.__name__, error), file=sys.stderr, flush=True)


def scalar(name, value):
    return {"name": name, "type": "SCALAR", "scalar": {"value": value}}


def amount(offer, name):
    return sum(r["scalar"]["value"] for r in offer["resources"] if r["name"] == name)


def main():
    masters = sys.argv[1].split(",")
    n_tasks = int(sys.argv[2]) if len(sys.argv) > 2 else 4
    n_points = int(sys.argv[3]) if len(sys.argv) > 3 else 100000
    scheduler = PiScheduler(n_tasks, n_points)
    framework = {
        "user": pwd.getpwuid(os.getuid()).pw_name,
        "name": "pi (pymesos)",
        "capabilities": [{"type": "MULTI_ROLE"}, {"type": "PARTITION_AWARE"}],
        "roles": ["*"],
        "checkpoint": True,
    }
    driver = Driver(scheduler, framework, masters[0], implicit_acknowledgements=False)
    driver.start()
    detector = LeaderDetector(driver, masters) if len(masters) > 1 else None
    if detector:
        detector.start()
    for _ in range(int(90 / RECONCILIATION_INTERVAL)):
        if scheduler.done.wait(timeout=RECONCILIATION_INTERVAL):
            break
        scheduler.reconcile(driver)
    if detector:
        detector.stop()
    driver.stop()
    driver.join()
    if scheduler.failure or not scheduler.done.is_set():
        print("failed: %s" % (scheduler.failure or "not done within 90 s: %r" % scheduler.states), file=sys.stderr)
        return 1
    total = n_tasks * n_points
    pi = 4.0 * sum(scheduler.inside.values()) / total
    error = 4.0 * math.sqrt(math.pi / 4 * (1 - math.pi / 4) / total)
    print("%d of %d results also came as messages" % (scheduler.n_messages, n_tasks))
    print("pi = %.5f +- %.5f" % (pi, error))
    return 0 if abs(pi - math.pi) < 5 * error else 1


if __name__ == "__main__":
    sys.exit(main())
