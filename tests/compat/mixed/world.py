"""One test case: our master and our agent in a `Cluster`, and fake Apache Mesos daemons in this process."""

import json
import os
import subprocess
import tempfile
import urllib.error
import urllib.request

from agent import Agent, Disk
from cluster import SOON, Cluster, Failed, until
from driver import Driver
from master import Master

ACCOUNTS = {"node": "the secret of nodes", "framework": "the secret of frameworks"}


class World:
    def __init__(self, mesos):
        self.mesos, self.cluster, self.command, self.pretended = mesos, Cluster(mesos, "--open"), None, []
        for principal, secret in ACCOUNTS.items():
            self.write(principal, {"principal": principal, "secret": secret})
        self.write("wrong", {"principal": "node", "secret": "a wrong one"})
        self.write("accounts", {"credentials": [{"principal": it, "secret": secret} for it, secret in ACCOUNTS.items()]})

    def write(self, name, value):
        with open(self.path(name), "w") as file:
            json.dump(value, file)
        os.chmod(self.path(name), 0o600)

    def path(self, name):
        return os.path.join(self.cluster.dir, name)

    # -- our daemons and commands

    def start(self, *command):
        environment = {key: value for key, value in os.environ.items() if not key.upper().startswith(("MESOS_", "LIBPROCESS_"))}
        with open(self.path("command.log"), "ab") as log:
            self.command = subprocess.Popen([self.mesos, *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)
        return self.command

    def run(self, *command, status=0):
        try:
            done = self.start(*command).wait(SOON)
        except subprocess.TimeoutExpired:
            done = "not yet"
        if done != status:
            raise Failed("`mesos %s` ended with %s" % (" ".join(command), done))

    def output(self):
        """The output of all commands."""
        with open(self.path("command.log")) as log:
            return log.read()

    def our_master(self, *flags, port=None):
        port = port or self.cluster.port("master")
        self.cluster.start("master", 0, "--port=%d" % port, *flags)
        until("our master serves", lambda: get(port, "/master/state"))
        return port

    def our_agent(self, master, *flags):
        self.cluster.start("agent", 0, "--master=" + master, *flags)
        return self.cluster.port("agent")

    # -- fake Apache Mesos daemons

    def master(self, **options):
        return self.add(Master(**options))

    def fail_over(self, master, **options):
        """Replaces a master with a new one, which has its address and its registry."""
        master.node.kill()
        return self.master(port=master.node.port, agents=master.admitted, **options)

    def agent(self, master, disk=None, **options):
        return self.add(Agent(master, disk or Disk(tempfile.mkdtemp(dir=self.cluster.dir)), **options))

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
        if self.command:
            self.command.kill()
            self.command.wait()
        if failed or wrong:
            for it in self.pretended:
                print(
                    "%s at %s: the last messages: %s; unknown: %s"
                    % (type(it).__name__, it.upid, it.heard[-15:], it.node.unknown[-5:])
                )
            if self.command:
                print("--- commands\n" + self.output()[-3000:])
        self.cluster.close(has_failed=failed or wrong)
        for it in self.pretended:
            it.node.kill()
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
