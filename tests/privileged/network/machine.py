"""Machines in namespaces, connected by a bridge named `switch`. The program's first argument is the path of `mesos`."""

import os
import subprocess
import sys
import time
from pathlib import Path

MESOS = os.path.abspath(sys.argv[1])
TIMEOUT = 180


def until(what, is_true):
    deadline = time.monotonic() + TIMEOUT
    while not is_true():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


class Machine:
    def __init__(self, name, hosts):
        self.name = name
        others = "".join(f"{ip} {other}\n" for other, ip in hosts.items() if other != name)
        Path(f"{name}.hosts").write_text(f"127.0.0.1 localhost\n127.0.1.1 {name}\n{others}")
        script = f"hostname {name}; mount --bind {name}.hosts /etc/hosts; ip link set lo up; echo up; exec sleep infinity"
        self.holder = subprocess.Popen(["unshare", "--net", "--uts", "--mount", "sh", "-ec", script], stdout=subprocess.PIPE)
        assert self.holder.stdout.readline() == b"up\n"
        self.enter = ["nsenter", "--net", "--uts", "--mount", "--wd", f"--target={self.holder.pid}"]

    def sh(self, script):
        subprocess.run([*self.enter, "sh", "-ec", script], check=True, stdout=subprocess.DEVNULL)

    def plug_in(self, ip):
        link = f"ip link add name {self.name} up master switch type veth peer name e0 netns {self.holder.pid}"
        subprocess.run(link.split(), check=True)
        self.sh(f"ip addr add {ip}/24 dev e0; ip link set e0 up")

    def start(self, command, *flags):
        with open(f"{self.name}-{command}.log", "a") as log:
            return subprocess.Popen([*self.enter, MESOS, command, *flags], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def master(self, *flags):
        return self.start("master", f"--work_dir={os.getcwd()}/{self.name}-master", *flags)

    def agent(self, *flags):
        return self.start("agent", f"--work_dir={os.getcwd()}/{self.name}-agent", "--resources=cpus:2;mem:2048", *flags)

    def run(self, *words, code=0):
        done = subprocess.run([*self.enter, MESOS, *words], capture_output=True, text=True, timeout=TIMEOUT)
        assert code in (None, done.returncode), done
        return done.stdout

    def exit_code(self, *words):
        return subprocess.run([*self.enter, MESOS, *words], capture_output=True, timeout=TIMEOUT).returncode

    def wait_for_agents(self, n, *flags):
        until(f"{n} agents are active", lambda: self.run("agents", *flags, code=None).count(" active") == n)
