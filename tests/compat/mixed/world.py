"""The cluster for one test case: our daemons as subprocesses, and fake Apache Mesos daemons in this process."""

import http.client
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request

from agent import Agent, Disk
from driver import Driver
from master import Master
from ports import free_port

SOON = 30
ACCOUNTS = {"node": "the secret of nodes", "framework": "the secret of frameworks"}


class Failed(Exception):
    pass


class World:
    def __init__(self, mesos):
        self.mesos, self.folder, self.processes, self.pretended = mesos, tempfile.mkdtemp(prefix="mesos-mixed-"), {}, []
        for principal, secret in ACCOUNTS.items():
            self.write(principal, {"principal": principal, "secret": secret})
        self.write("wrong", {"principal": "node", "secret": "a wrong one"})
        self.write("accounts", {"credentials": [{"principal": it, "secret": secret} for it, secret in ACCOUNTS.items()]})

    def write(self, name, value):
        with open(self.path(name), "w") as file:
            json.dump(value, file)
        os.chmod(self.path(name), 0o600)

    def path(self, name):
        return os.path.join(self.folder, name)

    # -- our daemons

    def start(self, name, *command):
        environment = {key: value for key, value in os.environ.items() if not key.upper().startswith(("MESOS_", "LIBPROCESS_"))}
        with open(self.path(name + ".log"), "ab") as log:
            self.processes[name] = subprocess.Popen(
                [self.mesos, *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
                start_new_session=True,
            )
        return self.processes[name]

    def run(self, *command, status=0):
        process = self.start("command", *command)
        try:
            done = process.wait(SOON)
        except subprocess.TimeoutExpired:
            done = "not yet"
        if done != status:
            raise Failed("`mesos %s` ended with %s: %s" % (" ".join(command), done, self.log("command")[-2000:]))

    def log(self, name):
        with open(self.path(name + ".log")) as log:
            return log.read()

    def our_master(self, *flags, port=None):
        port = port or free_port()
        self.start("master", "master", "--ip=127.0.0.1", "--port=%d" % port, "--work_dir=" + self.path("master"), *flags)
        until("our master serves", lambda: get(port, "/master/state"))
        return port

    def our_agent(self, master, *flags, port=None):
        port = port or free_port()
        self.start(
            "agent",
            "agent",
            "--ip=127.0.0.1",
            "--port=%d" % port,
            "--master=" + master,
            "--work_dir=" + self.path("agent"),
            "--resources=cpus:4;mem:1024;disk:1024;ports:[31000-31100]",
            "--registration_backoff_factor=100ms",
            *flags,
        )
        return port

    def kill(self, name):
        self.processes[name].kill()
        self.processes[name].wait()

    # -- fake Apache Mesos daemons

    def master(self, **options):
        return self.add(Master(**options))

    def fail_over(self, master, **options):
        """Replaces a master with a new one, which has its address and its registry."""
        master.node.kill()
        return self.master(port=master.node.port, agents=master.admitted, **options)

    def agent(self, master, disk=None, **options):
        return self.add(Agent(master, disk or Disk(tempfile.mkdtemp(dir=self.folder)), **options))

    def driver(self, master, command=None, **options):
        return self.add(Driver(master, command, **options))

    def add(self, it):
        self.pretended.append(it)
        return it

    def end(self, failed):
        """Stops all daemons, and returns the protocol violations that the fakes recorded."""
        wrong = ["%s at %s: %s" % (type(it).__name__, it.upid, text) for it in self.pretended for text in it.node.wrong]
        # Also kills the tasks.
        for it in self.pretended:
            if isinstance(it, Agent):
                it.end_all()
        for name in ("command", "agent", "master"):
            if name in self.processes and self.processes[name].poll() is None:
                self.processes[name].send_signal(signal.SIGUSR1 if name == "agent" else signal.SIGTERM)
                try:
                    self.processes[name].wait(10)
                except subprocess.TimeoutExpired:
                    self.kill(name)
        if failed or wrong:
            for it in self.pretended:
                print(
                    "%s at %s: the last messages: %s; unknown: %s"
                    % (type(it).__name__, it.upid, it.heard[-15:], it.node.unknown[-5:])
                )
            for name in self.processes:
                print("--- %s\n%s" % (name, self.log(name)[-3000:]))
        for it in self.pretended:
            it.node.kill()
        shutil.rmtree(self.folder, ignore_errors=True)
        return wrong


def get(port, path):
    with urllib.request.urlopen("http://127.0.0.1:%d%s" % (port, path), timeout=SOON) as answer:
        return json.load(answer)


def operate(port, call, status=200):
    """A call of the operator API."""
    request = urllib.request.Request(
        "http://127.0.0.1:%d/api/v1" % port, json.dumps(call).encode(), {"Content-Type": "application/json"}
    )
    try:
        with urllib.request.urlopen(request, timeout=SOON) as answer:
            got, text = answer.status, b""
    except urllib.error.HTTPError as error:
        got, text = error.code, error.read()
    if got != status:
        raise Failed("%s: %d, %s" % (call["type"], got, text.decode()))


def until(what, check):
    """Waits until `check` returns something true, and returns that."""
    end, error = time.monotonic() + SOON, None
    while time.monotonic() < end:
        try:
            if result := check():
                return result
        except (OSError, http.client.HTTPException, LookupError, StopIteration) as refused:
            error = refused
        time.sleep(0.02)
    raise Failed("not within %d s: %s (%s)" % (SOON, what, error))
