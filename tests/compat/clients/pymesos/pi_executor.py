"""The executor of pi_scheduler.py, on unmodified pymesos."""

import contextlib
import random
import sys
import threading
import time

from pymesos import Executor, MesosExecutorDriver, decode_data, encode_data


class PiExecutor(Executor):
    def launchTask(self, driver, task):
        threading.Thread(target=self.run, args=(driver, task)).start()

    def run(self, driver, task):
        self.update(driver, task, "TASK_RUNNING")
        index, n_points = (int(word) for word in decode_data(task["data"]).split())
        draw = random.Random(index).random
        inside = sum(1 for _ in range(n_points) if draw() ** 2 + draw() ** 2 < 1.0)
        result = encode_data(("%d %d" % (index, inside)).encode())
        # The message may be lost. The status update below is not.
        with contextlib.suppress(Exception):
            driver.sendFrameworkMessage(result)
        self.update(driver, task, "TASK_FINISHED", data=result)

    @staticmethod
    def update(driver, task, state, **more):
        status = {"task_id": task["task_id"], "state": state, "timestamp": time.time(), **more}
        # Not forever: the agent may never come back.
        for _ in range(200):
            try:
                return driver.sendStatusUpdate(status)
            except Exception:
                # pymesos leaves it to the executor to try again while the agent restarts. Any error may come: its own
                # thread closes the connection that this one uses.
                time.sleep(0.1)

    def shutdown(self, driver):
        driver.stop()


if __name__ == "__main__":
    driver = MesosExecutorDriver(PiExecutor())
    driver.run()
    sys.exit(0)
