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
}

const fn command(script: &'static str) -> Operation {
    Operation { prepare: "", action: Action::Command(script) }
}

const fn get(path: &'static str) -> Operation {
    Operation { prepare: "", action: Action::Request { method: "GET", path, body: "" } }
}

const fn post(path: &'static str, body: &'static str) -> Operation {
    Operation { prepare: "", action: Action::Request { method: "POST", path, body } }
}

const ONE_SPARE: &str = "mesos scale spare 1 --yes";
const HOLD_JOB: &str = "sbatch --parsable --hold -J one -o /dev/null --wrap true > id";

pub(crate) const OPERATIONS: &[Operation] = &[
    // Looking.
    command("mesos ps"),
    command("mesos ps --all"),
    command("mesos ps web"),
    command("mesos status"),
    command("mesos show shop"),
    command("mesos show web"),
    command("mesos show sweep"),
    command("mesos why shop"),
    command("mesos why web"),
    command("mesos why sweep"),
    command("mesos why $(cat last)"),
    command("mesos logs web"),
    command("mesos logs web --tail=10"),
    command("mesos logs web --grep=0007"),
    command("mesos logs shop"),
    command("mesos logs sweep_1"),
    command("mesos logs sweep --tail=10"),
    command("mesos exec web -- true"),
    command("mesos cp web:ready -"),
    command("env -C project mesos wait sweep"),
    command("mesos wait shop"),
    command("mesos secrets"),
    command("mesos volumes"),
    command("mesos agents"),
    command("mesos tasks"),
    // Changing services.
    command("mesos deploy compose.yaml --yes"),
    command("env VERSION=$$ mesos deploy compose.yaml --yes"),
    command("mesos rollback shop --yes"),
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
    command("squeue"),
    command("squeue -j $(cat last)"),
    command("scontrol show job $(cat last)"),
    command("scancel $(cat id)").after(HOLD_JOB),
    command("sacct"),
    command("sinfo"),
    // The HTTP API.
    get("/state"),
    get("/views/tasks"),
    get("/views/machines"),
    get("/views/problems"),
    get("/find?name=web"),
    get("/logs?stack=/dev/shop"),
    get("/usage?service=/dev/web"),
    get("/services/v1/services"),
    get("/services/v1/stacks/dev/shop"),
    get("/services/v1/specs/dev/shop"),
    get("/services/v2/apps"),
    post("/jobs/queue/query", "{}"),
    post("/api/v1", r#"{"type":"GET_STATE"}"#),
];
