"""The client of `cluster.rs` for Python."""

import http.client
import json
import pathlib
import subprocess
import time

SOON = 60


class Failed(Exception):
    pass


class Cluster:
    """Has the fields of the description as attributes, such as `address`. Use it in a `with` statement, or call `close`."""

    def __init__(self, mesos, *options):
        command = [pathlib.Path(__file__).with_name("cluster"), mesos, *options]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        vars(self).update(self.answer(options))

    def answer(self, request):
        if not (line := self.process.stdout.readline()):
            raise Failed(f"the cluster has failed at {request}")
        return json.loads(line)

    def ask(self, *request):
        print(*request, sep="\t", file=self.process.stdin, flush=True)
        return self.answer(request)

    def start(self, role, machine, *flags):
        self.ask("start", role, machine, *flags)

    def stop(self, role, machine, signal="KILL"):
        """Returns the exit code, or the negated signal."""
        self.ask("signal", role, machine, signal)
        return self.ask("wait", role, machine)

    def port(self, kind, machine=0):
        return self.machines[machine]["ports"][kind]

    def log(self, role, machine=0):
        return pathlib.Path(self.machines[machine]["logs"][role]).read_text()

    def close(self, has_failed=False):
        if has_failed and self.process.poll() is None:
            self.ask("logs")
        self.process.communicate()
        if self.process.returncode and not has_failed:
            raise Failed("the cluster did not shut down")

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        self.close(has_failed=bool(error))


def until(what, check, ignoring=()):
    """Waits until `check` returns something true, and returns that. A server that is down, or an error in `ignoring`, counts as false."""
    end, last = time.monotonic() + SOON, None
    while time.monotonic() < end:
        try:
            if last := check():
                return last
        except (OSError, http.client.HTTPException, LookupError, StopIteration, *ignoring) as error:
            last = error
        time.sleep(0.01)
    raise Failed(f"not within {SOON} s: {what} ({last!r})")
