"""Repeatedly kills an agent that runs command tasks, task groups, and executors built on pymesos and on our driver.

Usage: kills.py PATH-OF-MESOS KILLS

Each kind has a task that must survive all kills. Short tasks are launched and killed meanwhile. Every other kill hits the
agent during startup.
"""

import collections
import getpass
import pathlib
import random
import signal
import subprocess
import sys
import time

from pymesos import MesosSchedulerDriver, Scheduler, encode_data

from pi_scheduler import HERE, scalar

sys.dont_write_bytecode = True
sys.path.append(f"{HERE}/../../../testkit/scripts")
from cluster import Cluster, until

cluster = Cluster(sys.argv[1], "--open")
WORK, N_KILLS = pathlib.Path(cluster.dir), int(sys.argv[2])
KINDS = ["command", "group", "pymesos", "driver"]
LIVE = ["TASK_STAGING", "TASK_STARTING", "TASK_RUNNING"]
SMALL = [scalar("cpus", 0.1), scalar("mem", 32)]


class Framework(Scheduler):
    def __init__(self):
        self.offers = {}
        self.heard = {}  # task id -> its updates

    def resourceOffers(self, driver, offers):
        self.offers.update({offer["id"]["value"]: offer for offer in offers})

    def offerRescinded(self, driver, offer_id):
        self.offers.pop(offer_id["value"], None)

    def statusUpdate(self, driver, status):
        heard = self.heard[status["task_id"]["value"]]
        # The agent retries an update until it is acknowledged.
        if not heard or heard[-1].get("uuid") != status.get("uuid"):
            heard.append(status)

    def states(self, name):
        return [status["state"] for status in self.heard[name]]

    def live(self):
        return {name for name in self.heard if all(state in LIVE for state in self.states(name))}

    def launch(self, driver, kinds, name, command):
        offers = []

        def take_offers():
            # The driver's thread may remove a rescinded offer at any time.
            offers.extend(filter(None, (self.offers.pop(key, None) for key in list(self.offers))))
            return offers

        until("an offer", take_offers)
        operations = [self.operation(offers[0], kind, f"{name}-{kind}", command) for kind in kinds]
        driver.acceptOffers([offer["id"] for offer in offers], operations, {"refuse_seconds": 0})

    def operation(self, offer, kind, name, command):
        def task(name):
            self.heard[name] = []
            line = {"value": f"echo {name} >> {WORK}/ran; {command}"}
            return {"name": name, "task_id": {"value": name}, "agent_id": offer["agent_id"], "resources": SMALL, "command": line}

        def executor(name, **more):
            resources = SMALL + [scalar("disk", 1)]
            return {"executor_id": {"value": name}, "framework_id": offer["framework_id"], "resources": resources, **more}

        one = task(name)
        if kind == "group":
            group = {"executor": executor(name, type="DEFAULT"), "task_group": {"tasks": [one, task(name + "-2")]}}
            return {"type": "LAUNCH_GROUP", "launch_group": group}
        if kind == "pymesos":
            one["data"] = encode_data(one.pop("command")["value"].encode())
            one["executor"] = executor(kind, command={"value": f"{sys.executable} {HERE}/kills_executor.py 2>>{WORK}/kills-executor.log"})
        if kind == "driver":
            # A worker of the batch queue. It gets nothing to run, and waits until it is killed. The first byte is the protocol's version.
            del one["command"]
            launch = b'{"job": {}, "program": {"directory": "/"}, "cluster_name": "", "nodes": [{}], "node_index": 0, "nonce": "unused"}'
            one["data"] = encode_data(b"\x01" + launch)
            one["executor"] = executor(name, command={"value": "mesos-batch-worker", "shell": False})
        return {"type": "LAUNCH", "launch": {"task_infos": [one]}}

    def kill_workers(self, driver):
        for name in self.live():
            if name.startswith("short") and name.endswith("driver") and self.heard[name]:
                driver.killTask({"value": name})


def start_agent():
    cluster.start("agent", 0, "--resources=cpus:100;mem:32000;disk:1000", "--gc_delay=0secs", "--registration_backoff_factor=0secs")


def until_registered(log_before=""):
    # The metrics also report this, but are rate-limited to two requests a second.
    until("the agent", lambda: "INFO registered" in cluster.log("agent")[len(log_before):])


def restart_agent():
    """Returns the log until now."""
    assert cluster.stop("agent", 0) == -signal.SIGKILL, "the agent has ended by itself"
    log = cluster.log("agent")
    start_agent()
    return log


def processes():
    """The pids of all processes in containers of the agent."""
    line = f"grep -lsaF MESOS_DIRECTORY={WORK}/agent/ /proc/[0-9]*/environ"
    return {path.split("/")[2] for path in subprocess.run(line, shell=True, capture_output=True, text=True).stdout.split()}


def check(framework, stays):
    ran = collections.Counter((WORK / "ran").read_text().split())
    ends = collections.Counter()
    for name, heard in framework.heard.items():
        states, kind = framework.states(name), name.split("-")[1]
        shown = f"{name} ran {ran[name]} times: {[(it['state'], it.get('message')) for it in heard]}"
        places = [LIVE.index(state) if state in LIVE else len(LIVE) for state in states]
        assert ran[name] <= 1 and places == sorted(places), shown
        if name in stays:
            assert states[-1] == "TASK_RUNNING", shown
            continue
        end = states[places.index(len(LIVE))]
        if kind == "driver":
            # A killed worker does not wait until an agent has its last update.
            has_left = any("exited with status 0" in it.get("message", "") for it in heard)
            assert end == "TASK_KILLED" or has_left or "TASK_RUNNING" not in states, shown
        elif kind == "group" and not all(ran[name.removesuffix("-2") + suffix] for suffix in ["", "-2"]):
            # If one task of a group does not start, the other one is killed.
            assert end != ("TASK_DROPPED" if ran[name] else "TASK_FINISHED"), shown
        else:
            assert (end == "TASK_FINISHED") == bool(ran[name]), shown
        ends[kind, end] += 1
    assert all(ends[kind, "TASK_FINISHED"] + ends[kind, "TASK_KILLED"] for kind in KINDS), ends
    print(f"{N_KILLS} kills:", ", ".join(f"{n} {kind} {end}" for (kind, end), n in sorted(ends.items())))


def main():
    framework = Framework()
    info = {"user": getpass.getuser(), "name": "kills", "checkpoint": True, "capabilities": [{"type": "PARTITION_AWARE"}]}
    driver = MesosSchedulerDriver(framework, info, cluster.address)
    cluster.start("master", 0, "--allocation_interval=20ms")
    start_agent()
    until_registered()
    try:
        driver.start()
        began = time.monotonic()
        framework.launch(driver, KINDS, "stays", "exec sleep 1000")
        stays = framework.live()
        until("the first tasks", lambda: all("TASK_RUNNING" in framework.states(name) for name in stays))
        until("their commands", lambda: (WORK / "ran").exists() and len((WORK / "ran").read_text().split()) == 4)
        before, start_takes = processes(), time.monotonic() - began
        for n in range(N_KILLS // 2):
            framework.kill_workers(driver)
            framework.launch(driver, [KINDS[n % len(KINDS)]], f"short{n}", "true")
            # The test depends on the timing of the kills, which scales with the machine's speed.
            time.sleep(random.uniform(0, min(start_takes, 0.5) * 0.7))
            if n < len(KINDS):
                until("the first task of a kind", lambda: all("TASK_RUNNING" in framework.states(it) for it in framework.heard))
            restart_agent()
            time.sleep(random.uniform(0, min(start_takes, 0.5)))
            log, began = restart_agent(), time.monotonic()
            until_registered(log)
            start_takes = time.monotonic() - began

        def have_ended():
            framework.kill_workers(driver)
            left = {name: framework.states(name) for name in framework.live() - stays}
            assert not left, left
            return True

        until("the short tasks end", have_ended, ignoring=[AssertionError])
        check(framework, stays)

        def are_the_same():
            assert not (changed := processes() ^ before), changed
            return True

        until("the same processes as before", are_the_same, ignoring=[AssertionError])
    finally:
        driver.stop()
        driver.join()


with cluster:
    main()
