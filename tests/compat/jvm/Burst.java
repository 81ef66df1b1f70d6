import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.mesos.MesosSchedulerDriver;
import org.apache.mesos.Protos.CommandInfo;
import org.apache.mesos.Protos.ExecutorID;
import org.apache.mesos.Protos.ExecutorInfo;
import org.apache.mesos.Protos.Filters;
import org.apache.mesos.Protos.FrameworkID;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.MasterInfo;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.Resource;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;
import org.apache.mesos.Protos.Value;
import org.apache.mesos.SchedulerDriver;

/**
 * Runs many short tasks in one executor, and reports the elapsed time. Prints a line when half have finished, so the caller can kill a master. Tasks
 * lost in the failover are relaunched. Usage: java Burst MASTERS TASKS
 */
public class Burst extends Events {
    private static final double CPUS = 0.01;
    private final long start = System.nanoTime();
    private final int tasks;
    /** The unfinished tasks, in the form that reconciliation needs. */
    private final Map<TaskID, TaskStatus> running = new HashMap<>();
    private int launched;
    private int finished;

    private Burst(int tasks) {
        this.tasks = tasks;
    }

    public static void main(String[] arguments) {
        FrameworkInfo framework = FrameworkInfo.newBuilder().setUser("").setName("burst").setFailoverTimeout(60).setCheckpoint(true).build();
        new MesosSchedulerDriver(new Burst(Integer.parseInt(arguments[1])), framework, arguments[0]).run();
    }

    private void show(String what) {
        System.out.printf("%s after %.3f s%n", what, (System.nanoTime() - start) / 1e9);
    }

    @Override
    public void registered(SchedulerDriver driver, FrameworkID id, MasterInfo master) {
        show("registered");
    }

    /** Reconciles the tasks until the new master knows all of them. */
    @Override
    public void reregistered(SchedulerDriver driver, MasterInfo master) {
        show("another master leads");
        Thread asks = new Thread(() -> {
            while (reconcile(driver)) {
                try {
                    Thread.sleep(500);
                } catch (InterruptedException interrupted) {
                    return;
                }
            }
        });
        asks.setDaemon(true);
        asks.start();
    }

    private synchronized boolean reconcile(SchedulerDriver driver) {
        // An empty list would request implicit reconciliation.
        if (!running.isEmpty()) {
            driver.reconcileTasks(running.values());
        }
        return finished < tasks;
    }

    @Override
    public synchronized void resourceOffers(SchedulerDriver driver, List<Offer> offers) {
        for (Offer offer : offers) {
            double cpus = offer.getResourcesList().stream().filter(it -> it.getName().equals("cpus"))
                .mapToDouble(it -> it.getScalar().getValue()).sum();
            List<TaskInfo> all = new ArrayList<>();
            for (int n = (int) (cpus / CPUS); n > 0 && finished + running.size() < tasks; n--) {
                TaskInfo task = task(offer, launched++);
                running.put(task.getTaskId(), TaskStatus.newBuilder().setTaskId(task.getTaskId())
                    .setState(TaskState.TASK_STAGING).setSlaveId(offer.getSlaveId()).build());
                all.add(task);
            }
            driver.launchTasks(Collections.singleton(offer.getId()), all, Filters.newBuilder().setRefuseSeconds(0).build());
        }
    }

    private static TaskInfo task(Offer offer, int number) {
        String java = System.getProperty("java.home") + "/bin/java -cp " + System.getProperty("java.class.path") + " Tasks";
        ExecutorInfo executor = ExecutorInfo.newBuilder().setExecutorId(ExecutorID.newBuilder().setValue("tasks"))
            .setCommand(CommandInfo.newBuilder().setValue("exec " + java)).build();
        Resource cpus = Resource.newBuilder().setName("cpus").setType(Value.Type.SCALAR)
            .setScalar(Value.Scalar.newBuilder().setValue(CPUS)).build();
        return TaskInfo.newBuilder().setTaskId(TaskID.newBuilder().setValue("task-" + number)).setName("short")
            .setSlaveId(offer.getSlaveId()).setExecutor(executor).addResources(cpus).build();
    }

    @Override
    public synchronized void statusUpdate(SchedulerDriver driver, TaskStatus status) {
        TaskState state = status.getState();
        if (state == TaskState.TASK_STAGING || state == TaskState.TASK_STARTING || state == TaskState.TASK_RUNNING) {
            return;
        }
        // Updates may be duplicated, and a lost task is replaced by a new task.
        if (running.remove(status.getTaskId()) == null || state != TaskState.TASK_FINISHED) {
            return;
        }
        finished++;
        if (finished == tasks / 2) {
            show(finished + " tasks have finished");
        }
        if (finished == tasks) {
            show(finished + " tasks have finished");
            driver.stop();
        }
    }
}
