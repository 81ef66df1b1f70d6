import org.apache.mesos.Executor;
import org.apache.mesos.ExecutorDriver;
import org.apache.mesos.MesosExecutorDriver;
import org.apache.mesos.Protos.ExecutorInfo;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.SlaveInfo;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;

/** An executor whose tasks run until they are killed. A task named `short` finishes immediately, and a task named `throws` aborts the executor. */
public class Tasks implements Executor {
    public static void main(String[] arguments) {
        System.exit(new MesosExecutorDriver(new Tasks()).run() == Status.DRIVER_STOPPED ? 0 : 1);
    }

    private static void report(ExecutorDriver driver, TaskID task, TaskState state) {
        driver.sendStatusUpdate(TaskStatus.newBuilder().setTaskId(task).setState(state).build());
    }

    @Override
    public void registered(ExecutorDriver driver, ExecutorInfo executor, FrameworkInfo framework, SlaveInfo agent) {
        System.out.println("registered for " + framework.getName() + " on " + agent.getHostname());
    }

    @Override
    public void launchTask(ExecutorDriver driver, TaskInfo task) {
        if (task.getName().equals("throws")) {
            throw new IllegalStateException("thrown on purpose");
        }
        report(driver, task.getTaskId(), TaskState.TASK_RUNNING);
        if (task.getName().equals("short")) {
            // Updates come from any thread.
            new Thread(() -> report(driver, task.getTaskId(), TaskState.TASK_FINISHED)).start();
        }
    }

    @Override
    public void killTask(ExecutorDriver driver, TaskID task) {
        report(driver, task, TaskState.TASK_KILLED);
    }

    /** Echoes every message. The message `end` terminates the executor. */
    @Override
    public void frameworkMessage(ExecutorDriver driver, byte[] data) {
        driver.sendFrameworkMessage(data);
        if (new String(data).equals("end")) {
            driver.stop();
        }
    }

    @Override
    public void reregistered(ExecutorDriver driver, SlaveInfo agent) {
        System.out.println("reregistered on " + agent.getHostname());
    }

    @Override
    public void disconnected(ExecutorDriver driver) {
        System.out.println("disconnected");
    }

    @Override
    public void shutdown(ExecutorDriver driver) {
        System.out.println("shut down");
        driver.stop();
    }

    @Override
    public void error(ExecutorDriver driver, String message) {
        System.out.println("error: " + message);
    }
}
