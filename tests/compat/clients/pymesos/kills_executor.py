"""The executor of kills.py. Runs the data of each task as a shell command."""

import subprocess
import time

import pymesos.process
from pymesos import MesosExecutorDriver, decode_data

from pi_executor import PiExecutor


class ShellExecutor(PiExecutor):
    def run(self, driver, task):
        self.update(driver, task, "TASK_RUNNING")
        subprocess.run(decode_data(task["data"]), shell=True, check=True)
        self.update(driver, task, "TASK_FINISHED")

    @staticmethod
    def update(driver, task, state):
        status = {"task_id": task["task_id"], "state": state}
        # Retry forever: on a busy machine, the agent is often killed again before it responds.
        while True:
            try:
                return driver.sendStatusUpdate(status)
            except Exception:
                time.sleep(0.02)


class Driver(MesosExecutorDriver):
    def on_close(self):
        # pymesos closes its connection without the lock, while a task's thread may be using or closing it.
        with self._lock:
            super().on_close()


# By default pymesos waits two seconds before it connects again, which is too slow for hundreds of restarts.
pymesos.process.SLEEP_TIMEOUT_MAX = 0.02
Driver(ShellExecutor()).run()
