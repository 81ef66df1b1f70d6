import java.util.Collections;
import java.util.List;
import org.apache.mesos.MesosNativeLibrary;
import org.apache.mesos.MesosSchedulerDriver;
import org.apache.mesos.Protos.CommandInfo;
import org.apache.mesos.Protos.Credential;
import org.apache.mesos.Protos.ExecutorID;
import org.apache.mesos.Protos.ExecutorInfo;
import org.apache.mesos.Protos.Filters;
import org.apache.mesos.Protos.FrameworkID;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.MasterInfo;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.Request;
import org.apache.mesos.Protos.Resource;
import org.apache.mesos.Protos.SlaveID;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;
import org.apache.mesos.Protos.Value;
import org.apache.mesos.SchedulerDriver;

/**
 * Uses every method of MesosSchedulerDriver, and waits for every callback of Scheduler. Prints what its caller has to do: restart the
 * master and the agent, stop the agent. Usage: java Frameworks HOST:PORT
 */
public class Frameworks {
    private static final Filters NOW = Filters.newBuilder().setRefuseSeconds(0).build();
    private static String master;

    public static void main(String[] arguments) throws Exception {
        master = arguments[0];
        MesosNativeLibrary.load();
        check(MesosNativeLibrary.version().equals(new MesosNativeLibrary.Version(1, 11, 0)), "the version of Mesos");
        statuses();
        teardown();
        exceptions();
        failover();
        Events marathon = new LikeMarathon();
        MesosSchedulerDriver leaves = new MesosSchedulerDriver(marathon, framework("leaves"), master);
        leaves.start();
        everything();
        returns(leaves, (FrameworkID) marathon.await("registered")[1]);
        credentials();
        System.out.println("all passed");
    }

    private static void check(boolean isTrue, String what) {
        if (!isTrue) {
            throw new AssertionError("expected " + what);
        }
    }

    private static void checkThrows(Class<? extends Exception> expected, Runnable call) {
        try {
            call.run();
        } catch (Exception thrown) {
            check(expected.isInstance(thrown), expected + ", not " + thrown);
            return;
        }
        throw new AssertionError("expected " + expected);
    }

    private static FrameworkInfo framework(String name) {
        return FrameworkInfo.newBuilder().setUser("").setName(name).setFailoverTimeout(60).setCheckpoint(true).build();
    }

    /** The status of a driver that cannot start. */
    private static void statuses() throws InterruptedException {
        Events events = new Events();
        MesosSchedulerDriver driver = new MesosSchedulerDriver(events, framework("none"), "file://relative");
        check(driver.join() == Status.DRIVER_NOT_STARTED, "join to return before the start");
        check(driver.stop() == Status.DRIVER_NOT_STARTED, "stop to do nothing before the start");
        check(driver.reviveOffers() == Status.DRIVER_NOT_STARTED, "calls to do nothing before the start");
        check(driver.run() == Status.DRIVER_ABORTED, "no start without a master");
        check(events.await("error")[1].toString().contains("'file://relative'"), "an error that names the master");
        check(driver.stop() == Status.DRIVER_ABORTED && driver.stop() == Status.DRIVER_STOPPED, "a stop after the abort");
        checkThrows(NullPointerException.class, () -> driver.killTask(null));
        checkThrows(NullPointerException.class, () -> new MesosSchedulerDriver(null, framework("none"), master));
        System.gc();
        System.out.println("ok: the status of a driver that cannot start");
    }

    /** Tears down a framework while its executor runs. The caller checks the executor's output for the shutdown. */
    private static void teardown() throws InterruptedException {
        Events events = new Events();
        MesosSchedulerDriver driver = new MesosSchedulerDriver(events, framework("ends"), master, false);
        driver.start();
        Offer offer = offer(events);
        driver.launchTasks(offer.getId(), Collections.singleton(task("0", "long", offer.getSlaveId())), NOW);
        await(events, driver, "0", TaskState.TASK_RUNNING);
        driver.stop();
    }

    /** An exception in a callback aborts the driver. */
    private static void exceptions() throws InterruptedException {
        Events events = new Events() {
            @Override
            public void registered(SchedulerDriver driver, FrameworkID id, MasterInfo master) {
                throw new IllegalStateException("thrown on purpose");
            }
        };
        MesosSchedulerDriver driver = new MesosSchedulerDriver(events, framework("throws"), master);
        check(driver.run() == Status.DRIVER_ABORTED, "the exception to abort the driver");
        driver.stop(false);
        System.out.println("ok: an exception aborts the driver");
    }

    /** A second driver in the same JVM takes over the framework of the first, which a callback has stopped. */
    private static void failover() throws InterruptedException {
        Events first = new Events() {
            @Override
            public void registered(SchedulerDriver driver, FrameworkID id, MasterInfo master) {
                super.registered(driver, id, master);
                driver.stop(true);
            }
        };
        check(new MesosSchedulerDriver(first, framework("moves"), master).run() == Status.DRIVER_STOPPED, "a stopped driver");
        FrameworkID id = (FrameworkID) first.await("registered")[1];
        Events second = new Events();
        // The master of this test has no credentials. Apache's driver would never register then.
        Credential credential = Credential.newBuilder().setPrincipal("p").setSecret("s").build();
        FrameworkInfo framework = framework("moves").toBuilder().setId(id).build();
        MesosSchedulerDriver driver = new MesosSchedulerDriver(second, framework, master, credential);
        driver.start();
        check(second.await("registered")[1].equals(id), "the same framework");
        driver.stop();
        System.out.println("ok: another driver takes over");
    }

    /** Stops its driver when the master is lost, and wants no offers. */
    private static class LikeMarathon extends Events {
        @Override
        public void resourceOffers(SchedulerDriver driver, List<Offer> offers) {
            offers.forEach(offer -> driver.declineOffer(offer.getId()));
        }

        @Override
        public void disconnected(SchedulerDriver driver) {
            driver.stop(true);
        }
    }

    /** A framework fails over to a new driver after a callback stopped its first driver. */
    private static void returns(MesosSchedulerDriver stopped, FrameworkID id) throws InterruptedException {
        check(stopped.join() == Status.DRIVER_STOPPED, "a driver that was stopped when it lost its master");
        Events events = new LikeMarathon();
        MesosSchedulerDriver driver = new MesosSchedulerDriver(events, framework("leaves").toBuilder().setId(id).build(), master);
        driver.start();
        check(events.await("registered")[1].equals(id), "the same framework");
        driver.stop();
        System.out.println("ok: a driver replaces one that has lost its master");
    }

    /** The restarted master has a credentials file. */
    private static void credentials() throws InterruptedException {
        Credential right = Credential.newBuilder().setPrincipal("spark").setSecret("s3cret").build();
        FrameworkInfo framework = framework("account").toBuilder().setPrincipal("spark").build();
        Events events = new Events();
        MesosSchedulerDriver driver = new MesosSchedulerDriver(events, framework, master, right);
        driver.start();
        events.await("registered");
        driver.stop();
        for (Credential wrong : List.of(right.toBuilder().setSecret("guessed").build(), right.toBuilder().clearSecret().build())) {
            events = new Events();
            check(new MesosSchedulerDriver(events, framework, master, wrong).run() == Status.DRIVER_ABORTED, "no way in with " + wrong);
            System.out.println("refused: " + events.await("error")[1]);
        }
        System.out.println("ok: accounts");
    }

    private static Resource cpus(double amount) {
        return Resource.newBuilder().setName("cpus").setType(Value.Type.SCALAR)
            .setScalar(Value.Scalar.newBuilder().setValue(amount)).build();
    }

    private static TaskInfo task(String id, String name, SlaveID agent) {
        String java = System.getProperty("java.home") + "/bin/java -Xcheck:jni -cp " + System.getProperty("java.class.path") + " Tasks";
        String shared = name.equals("throws") ? "throws" : "tasks";
        ExecutorInfo executor = ExecutorInfo.newBuilder().setExecutorId(ExecutorID.newBuilder().setValue(shared))
            .setCommand(CommandInfo.newBuilder().setValue("exec " + java)).build();
        return TaskInfo.newBuilder().setTaskId(TaskID.newBuilder().setValue(id)).setName(name).setSlaveId(agent)
            .setExecutor(executor).addResources(cpus(0.1)).build();
    }

    private static TaskID id(String task) {
        return TaskID.newBuilder().setValue(task).build();
    }

    @SuppressWarnings("unchecked")
    private static Offer offer(Events events) throws InterruptedException {
        return ((List<Offer>) events.await("resourceOffers")[1]).get(0);
    }

    /** Waits for a state, and acknowledges each update. */
    private static TaskStatus await(Events events, SchedulerDriver driver, String task, TaskState state) throws InterruptedException {
        while (true) {
            TaskStatus status = events.awaitUpdate(task);
            check(status.hasSlaveId(), "an agent in each update");
            driver.acknowledgeStatusUpdate(status);
            if (status.getState() == state) {
                return status;
            }
        }
    }

    private static void everything() throws InterruptedException {
        Events events = new Events();
        MesosSchedulerDriver driver = new MesosSchedulerDriver(events, framework("everything"), master, false);
        check(driver.start() == Status.DRIVER_RUNNING && driver.start() == Status.DRIVER_RUNNING, "a running driver");
        MasterInfo info = (MasterInfo) events.await("registered")[2];
        check(info.getVersion().matches("1\\.([5-9]|1\\d)\\..*"), "a version that Marathon accepts, not " + info.getVersion());
        driver.requestResources(Collections.singleton(Request.newBuilder().addResources(cpus(1)).build()));

        Offer offer = offer(events);
        SlaveID agent = offer.getSlaveId();
        check(driver.declineOffer(offer.getId(), NOW) == Status.DRIVER_RUNNING, "a running driver");
        offer = offer(events);
        driver.launchTasks(offer.getId(), Collections.singleton(task("1", "long", agent)), NOW);
        await(events, driver, "1", TaskState.TASK_RUNNING);
        offer = offer(events);
        driver.launchTasks(Collections.singleton(offer.getId()), Collections.singleton(task("2", "short", agent)), NOW);
        await(events, driver, "2", TaskState.TASK_FINISHED);
        offer = offer(events);
        Offer.Operation launch = Offer.Operation.newBuilder().setType(Offer.Operation.Type.LAUNCH)
            .setLaunch(Offer.Operation.Launch.newBuilder().addTaskInfos(task("3", "long", agent))).build();
        driver.acceptOffers(Collections.singleton(offer.getId()), Collections.singleton(launch), NOW);
        await(events, driver, "3", TaskState.TASK_RUNNING);
        driver.killTask(id("3"));
        await(events, driver, "3", TaskState.TASK_KILLED);
        offer = offer(events);
        driver.launchTasks(offer.getId(), Collections.singleton(task("4", "throws", agent)), NOW);
        await(events, driver, "4", TaskState.TASK_FAILED);
        System.out.println("ok: tasks of an executor in Java");

        ExecutorID executor = ExecutorID.newBuilder().setValue("tasks").build();
        driver.sendFrameworkMessage(executor, agent, "hello".getBytes());
        check(events.await("frameworkMessage")[1].equals("hello"), "the message to come back");
        driver.suppressOffers();
        driver.reviveOffers();
        offer(events);

        System.out.println("restart the master");
        events.await("disconnected");
        events.await("reregistered");
        // The agent has reregistered. Until then, the master does not reconcile its tasks.
        offer(events);
        driver.reconcileTasks(Collections.singleton(
            TaskStatus.newBuilder().setTaskId(id("1")).setState(TaskState.TASK_RUNNING).setSlaveId(agent).build()));
        await(events, driver, "1", TaskState.TASK_RUNNING);
        // Marathon uses this as a heartbeat from the master.
        SlaveID nowhere = SlaveID.newBuilder().setValue("fake-agent").build();
        driver.reconcileTasks(Collections.singleton(
            TaskStatus.newBuilder().setTaskId(id("fake")).setState(TaskState.TASK_LOST).setSlaveId(nowhere).build()));
        TaskStatus answer = events.awaitUpdate("fake");
        check(answer.getState() == TaskState.TASK_LOST && answer.getSource() == TaskStatus.Source.SOURCE_MASTER
            && answer.getReason() == TaskStatus.Reason.REASON_RECONCILIATION && answer.getSlaveId().equals(nowhere),
            "an answer about a task that nobody knows, not " + answer);
        System.out.println("ok: the master restarts");

        System.out.println("restart the agent");
        events.await("offerRescinded");
        // The agent reregisters after its executors have reregistered.
        offer(events);
        driver.sendFrameworkMessage(executor, agent, "again".getBytes());
        check(events.await("frameworkMessage")[1].equals("again"), "an executor that outlives its agent");
        System.out.println("ok: the agent restarts");

        driver.sendFrameworkMessage(executor, agent, "end".getBytes());
        events.await("executorLost");
        offer(events);

        // A driver with implicit acknowledgements, in the same JVM at the same time.
        MesosSchedulerDriver other = new MesosSchedulerDriver(new Events(), framework("other"), master);
        other.start();
        checkThrows(IllegalStateException.class, () -> other.acknowledgeStatusUpdate(
            TaskStatus.newBuilder().setTaskId(id("1")).setState(TaskState.TASK_RUNNING).build()));
        other.stop();

        System.out.println("end the agent");
        events.await("offerRescinded");
        check(events.await("slaveLost")[1].equals(agent), "the agent to be lost");
        Thread joins = new Thread(driver::join);
        joins.start();
        check(driver.abort() == Status.DRIVER_ABORTED && driver.join() == Status.DRIVER_ABORTED, "an aborted driver");
        joins.join();
        check(driver.stop() == Status.DRIVER_ABORTED, "a stop after the abort");
        System.out.println("ok: the agent ends");
    }
}
