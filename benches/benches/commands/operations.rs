//! The operations that are timed. The names in them come from [`crate::workload::create`].

pub(crate) enum Action {
    /// A command line for `sh`.
    Command(&'static str),
    /// A request to the master, on a new connection.
    Request { method: &'static str, path: &'static str, body: &'static str },
}

pub(crate) struct Operation {
    /// A script that runs before each run, and is not timed.
    pub(crate) prepare: &'static str,
    pub(crate) action: Action,
    pub(crate) scope: Scope,
}

/// Whether an operation has more to do on the large cluster.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    /// It covers one thing, which has the same size on both clusters.
    One,
    /// It covers all services, jobs, machines or lines.
    All,
}

impl Operation {
    pub(crate) fn name(&self) -> String {
        match self.action {
            Action::Command(script) => script.to_owned(),
            Action::Request { method, path, body } => format!("{method} {path} {body}"),
        }
    }

    const fn after(self, prepare: &'static str) -> Operation {
        Operation { prepare, ..self }
    }

    const fn of_all(self) -> Operation {
        Operation { scope: Scope::All, ..self }
    }
}

const fn command(script: &'static str) -> Operation {
    Operation { prepare: "", scope: Scope::One, action: Action::Command(script) }
}

const fn get(path: &'static str) -> Operation {
    Operation { prepare: "", scope: Scope::One, action: Action::Request { method: "GET", path, body: "" } }
}

const fn post(path: &'static str, body: &'static str) -> Operation {
    Operation { prepare: "", scope: Scope::One, action: Action::Request { method: "POST", path, body } }
}

const ONE_SPARE: &str = "mesos scale spare 1 --yes";
const HOLD_JOB: &str = "sbatch --parsable --hold -J one -o /dev/null --wrap true > id";

pub(crate) const OPERATIONS: &[Operation] = &[
    // Looking.
    command("mesos ps").of_all(),
    command("mesos ps --all").of_all(),
    command("mesos ps web"),
    command("mesos status").of_all(),
    command("mesos show shop").of_all(),
    command("mesos show web"),
    command("mesos show sweep").of_all(),
    command("mesos why shop").of_all(),
    command("mesos why web"),
    command("mesos why sweep").of_all(),
    command("mesos why $(cat last)"),
    command("mesos logs web").of_all(),
    command("mesos logs web --tail=10"),
    command("mesos logs web --grep=0007").of_all(),
    command("mesos logs shop").of_all(),
    command("mesos logs sweep_1"),
    command("mesos logs sweep --tail=10").of_all(),
    command("mesos exec web -- true"),
    command("mesos cp web:ready -"),
    command("env -C project mesos wait sweep").of_all(),
    command("mesos wait shop").of_all(),
    command("mesos secrets").of_all(),
    command("mesos volumes").of_all(),
    command("mesos agents").of_all(),
    command("mesos tasks").of_all(),
    // Changing services.
    command("mesos deploy compose.yaml --yes").of_all(),
    command("env VERSION=$$ mesos deploy compose.yaml --yes").of_all(),
    command("mesos rollback shop --yes").of_all(),
    command("mesos scale spare 2 --yes").after(ONE_SPARE),
    command("mesos restart spare --yes").after(ONE_SPARE),
    command("mesos stop spare --yes").after(ONE_SPARE),
    command("mesos run new --min-healthy=0secs --cpus=0.1 -- sleep 3600").after("mesos rm new --yes || true"),
    command("mesos rm old --yes").after("mesos run old --min-healthy=0secs --cpus=0.1 -- sleep 3600"),
    command("mesos secrets set dev/key --file=last"),
    // Jobs.
    command("env -C empty mesos submit -- true").after("rm -rf empty/*"),
    command("env -C empty mesos submit --detach --hold -- true").after("rm -rf empty/*"),
    command("mesos promote $(cat id)").after(HOLD_JOB),
    command("mesos stop $(cat id) --yes").after(HOLD_JOB),
    command("mesos retry $(cat id) --yes")
        .after("sbatch --parsable --wait -J one -o /dev/null --wrap false > id || true"),
    command("mesos execute --cpus=0.1 -- true"),
    command("srun true"),
    command("sbatch --hold -o /dev/null --wrap true"),
    command("squeue").of_all(),
    command("squeue -j $(cat last)"),
    command("scontrol show job $(cat last)"),
    command("scancel $(cat id)").after(HOLD_JOB),
    command("sacct").of_all(),
    command("sinfo").of_all(),
    // The HTTP API.
    get("/state").of_all(),
    get("/views/tasks").of_all(),
    get("/views/machines").of_all(),
    get("/views/problems").of_all(),
    get("/find?name=web"),
    get("/logs?stack=/dev/shop").of_all(),
    get("/usage?service=/dev/web"),
    get("/services/v1/services").of_all(),
    get("/services/v1/stacks/dev/shop").of_all(),
    get("/services/v1/specs/dev/shop").of_all(),
    get("/services/v2/apps").of_all(),
    post("/jobs/queue/query", "{}").of_all(),
    post("/api/v1", r#"{"type":"GET_STATE"}"#).of_all(),
];
