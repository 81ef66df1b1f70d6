package org.apache.mesos;

import java.util.Collection;
import org.apache.mesos.Protos.Filters;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.OfferID;
import org.apache.mesos.Protos.Status;

/**
 * The additions of Mesos 1.9 and 1.11 to this class. Spark's jar is older, so this class shadows Spark's copy: the library looks up fields and
 * methods by name. The test never uses the driver passed to its callbacks, so this class does not implement SchedulerDriver.
 */
public class MesosSchedulerDriver {
    /** An empty stub for `org.apache.mesos.scheduler.Protos.OfferConstraints`. */
    public static class OfferConstraints {
        public byte[] toByteArray() {
            return new byte[0];
        }
    }

    static {
        MesosNativeLibrary.load();
    }

    private final Scheduler scheduler;
    private final FrameworkInfo framework;
    private final String master;
    private final boolean implicitAcknowledgements = true;
    private final Protos.Credential credential = null;
    private final Collection<String> suppressedRoles;
    private long __scheduler;
    private long __driver;

    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, Collection<String> suppressedRoles, String master) {
        this.scheduler = scheduler;
        this.framework = framework;
        this.suppressedRoles = suppressedRoles;
        this.master = master;
        initialize();
    }

    protected native void initialize();

    public native Status start();

    public native Status stop(boolean failover);

    public native Status declineOffer(OfferID offer, Filters filters);

    public native Status reviveOffers();

    public native Status reviveOffers(Collection<String> roles);

    public native Status suppressOffers();

    public native Status suppressOffers(Collection<String> roles);

    public native Status updateFramework(FrameworkInfo framework, Collection<String> suppressedRoles);

    public native Status updateFrameworkWithConstraints(
        FrameworkInfo framework, Collection<String> suppressedRoles, OfferConstraints constraints);
}
