//! `/logs` and `/usage`: asks the agents about each task of a [`Subject`], and merges their answers.
//!
//! A task that the client may not access does not exist. The requests to one agent go one after the other, so an agent that does not
//! answer costs one timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Answer, Body, Outgoing, Response, StatusCode};
use libprocess::{Address, Context, Future, quoted};
use mesos_api::logs::{self, LineFilter, Logs, QueryError, Subject};
use mesos_api::usage::{Sample, UsageHistory};
use mesos_auth::Action;
use mesos_auth::directory::teams::SCHEDULERS;
use mesos_auth::gate::forbidden;
use mesos_auth::grant::Grant;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Relay;
use super::owners::{allows, executor_of, reachable};
use crate::owner::service_of;
use crate::{Agent, Framework, LeaderRequest, TaskRecord};

/// The most tasks that one request covers. Those that run come first, and then the latest.
const TASKS_MAX: usize = 64;
/// The largest answer of an agent.
const BODY_MAX: usize = 512 << 10;
const TIMEOUT: Duration = Duration::from_secs(4);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(25);

/// A task whose agent is asked.
struct Source {
    task_id: String,
    /// The ID of its service or job, or else its own.
    owner: String,
    host: String,
    has_ended: bool,
}

/// Why a task contributes nothing.
#[derive(Clone)]
enum Missing {
    /// Its sandbox or its agent no longer exists, or does not exist yet.
    Gone,
    Failed(String),
}

type Answers<T> = Vec<(Source, Result<T, Missing>)>;

impl Relay {
    pub(super) fn logs(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let query = &call.request.query;
        let (subject, filter) = match Subject::parse(query, &LineFilter::PARAMETERS)
            .and_then(|it| Ok((it, LineFilter::parse(query)?)))
        {
            Ok(parsed) => parsed,
            Err(error) => return refusal(&error),
        };
        let timeout = if filter.search.is_empty() { TIMEOUT } else { SEARCH_TIMEOUT };
        let ask = |task: &TaskRecord, agent: &Agent, ctx: &Context<Self>| {
            let (framework_id, executor_id) = (task.framework_id.to_string(), executor_of(task).to_owned());
            let path = encode(&format!("/frameworks/{framework_id}/executors/{executor_id}/runs/latest"));
            let mut outgoing =
                Outgoing::get(format!("/files/search?{}&path={path}", call.request.query_string));
            match self.sign(Some(Grant::Sandbox { framework_id, executor_id, volumes: false }), agent, ctx) {
                Some(token) => token.add_to(&mut outgoing),
                None => self.add_authorization(&call.request, &mut outgoing.headers, ctx),
            }
            outgoing
        };
        let (answers, warning) = gather(&call, &subject, Action::AccessSandbox, timeout, ask, ctx);
        answers.map(move |answers| json(&merge_logs(answers, warning, filter.limit))).into()
    }

    pub(super) fn usage(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        // In a team, the check of each container is enough.
        if self.settings.security.managed.is_none()
            && !call.permissions.allow(Action::GetEndpoint, Some("/containers"))
        {
            return forbidden().into();
        }
        let subject = match Subject::parse(&call.request.query, &[]) {
            Ok(Subject::Job(_, Some(_))) => return refusal(&QueryError::Value("job", "a whole job")),
            Ok(subject) => subject,
            Err(error) => return refusal(&error),
        };
        let ask = |task: &TaskRecord, agent: &Agent, ctx: &Context<Self>| {
            let [framework, executor] = [task.framework_id.as_str(), executor_of(task)].map(encode);
            let mut outgoing =
                Outgoing::get(format!("/monitor/history?framework_id={framework}&executor_id={executor}"));
            self.authenticate(agent, &mut outgoing, &call.request, ctx);
            outgoing
        };
        let (answers, warning) = gather(&call, &subject, Action::ViewContainer, TIMEOUT, ask, ctx);
        answers.map(move |answers| json(&sum_usage(answers, warning))).into()
    }
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

fn refusal(error: &QueryError) -> Answer {
    Response::text(StatusCode::BAD_REQUEST, error.to_string()).into()
}

fn json(body: &impl Serialize) -> Response {
    Response::json(serde_json::to_vec(body).unwrap_or_default())
}

/// Returns the ID of what `task` belongs to, if that is part of `subject`. Any framework can choose the task ID of a service or a job.
fn owner(subject: &Subject, framework: &Framework, task: &TaskRecord) -> Option<String> {
    let id = task.task_id.as_str();
    match subject {
        Subject::Task(wanted, of) => {
            (id == wanted && of.as_ref().is_none_or(|it| it == framework.id.as_str())).then(|| id.to_owned())
        }
        _ if !SCHEDULERS.contains(&framework.info.principal()) => None,
        Subject::Service(service) => service_of(id).filter(|it| it == service),
        Subject::Stack(stack) => service_of(id)
            .filter(|it| it == stack || it.rsplit_once('/').is_some_and(|(parent, _)| parent == stack)),
        Subject::Job(job, _) => id
            .strip_prefix("batch.")?
            .split('.')
            .next()
            .filter(|it| it.parse() == Ok(*job))
            .map(str::to_owned),
    }
}

/// Sends what `ask` returns for each task. Returns the answers, and a warning if there are too many tasks.
fn gather<T: DeserializeOwned + Send + 'static>(
    LeaderRequest { permissions, cluster, .. }: &LeaderRequest,
    subject: &Subject,
    action: Action,
    timeout: Duration,
    ask: impl Fn(&TaskRecord, &Agent, &Context<Relay>) -> Outgoing,
    ctx: &mut Context<Relay>,
) -> (Future<Answers<T>>, Option<String>) {
    let mut tasks = Vec::new();
    for framework in cluster.frameworks.values().chain(&cluster.completed) {
        let all = framework
            .tasks
            .values()
            .chain(framework.unreachable_tasks.iter())
            .chain(framework.completed_tasks.iter().rev());
        let visible =
            all.filter_map(|task| Some((owner(subject, framework, task)?, task))).filter(|(_, task)| {
                let user = task.brief().user.as_deref().unwrap_or(&framework.info.user);
                permissions.allow_owned(Action::ViewTask, Some(user), task.resources().allocation_role())
            });
        tasks.extend(visible);
    }
    tasks.sort_by_key(|(_, task)| task.state().is_terminal());
    let warning = (tasks.len() > TASKS_MAX)
        .then(|| format!("only the latest {TASKS_MAX} of {} tasks are included", tasks.len()));
    let (mut answers, mut by_agent) = (Vec::new(), BTreeMap::<Address, Vec<_>>::new());
    for (owner, task) in tasks.into_iter().take(TASKS_MAX) {
        let host =
            cluster.agent_info(&task.agent_id).map_or(task.agent_id.as_str(), |it| &it.hostname).to_owned();
        let source =
            Source { task_id: task.task_id.to_string(), owner, host, has_ended: task.state().is_terminal() };
        let is_allowed = !permissions.are_limited()
            || allows(
                permissions,
                action,
                cluster,
                &task.agent_id,
                task.framework_id.as_str(),
                executor_of(task),
            );
        match reachable(cluster, &task.agent_id) {
            _ if !is_allowed => {
                answers.push((source, Err(Missing::Failed("you are not authorized to read this".to_owned()))))
            }
            Ok(agent) => {
                by_agent.entry(agent.pid.address()).or_default().push((source, ask(task, agent, ctx)))
            }
            Err(refused) if source.has_ended && refused.status == StatusCode::NOT_FOUND => {
                answers.push((source, Err(Missing::Gone)))
            }
            Err(_) => answers.push((source, Err(Missing::Failed("the agent is not connected".to_owned())))),
        }
    }
    let asked = Vec::from_iter(
        by_agent.into_iter().map(|(to, requests)| ask_in_turn(to, requests, Vec::new(), timeout, ctx)),
    );
    (Future::all(asked).map(|all| answers.into_iter().chain(all.into_iter().flatten()).collect()), warning)
}

fn ask_in_turn<T: DeserializeOwned + Send + 'static>(
    to: Address,
    mut requests: Vec<(Source, Outgoing)>,
    mut answers: Answers<T>,
    timeout: Duration,
    ctx: &mut Context<Relay>,
) -> Future<Answers<T>> {
    let Some((source, outgoing)) = requests.pop() else { return Future::ready(answers) };
    let response = ctx.forward(to, Outgoing { whole_max: BODY_MAX, keep_alive: true, ..outgoing });
    let response = ctx.after(timeout, response).outcome();
    ctx.and_then(response, move |_, response, ctx| {
        let Ok(response) = response else {
            let silent =
                Missing::Failed(format!("the agent has not answered within {} s", timeout.as_secs()));
            let rest = [source].into_iter().chain(requests.into_iter().map(|(it, _)| it));
            answers.extend(rest.map(|it| (it, Err(silent.clone()))));
            return Future::ready(answers);
        };
        answers.push((source, parse(&response)));
        ask_in_turn(to, requests, answers, timeout, ctx)
    })
}

fn parse<T: DeserializeOwned>(response: &Response) -> Result<T, Missing> {
    let body: &[u8] = if let Body::Bytes(body) = &response.body { body } else { &[] };
    match response.status {
        StatusCode::OK => serde_json::from_slice(body)
            .map_err(|_| Missing::Failed("the agent's answer is invalid".to_owned())),
        // An agent of Apache Mesos answers an unknown path without a body.
        StatusCode::NOT_FOUND if !body.is_empty() => Err(Missing::Gone),
        status => Err(Missing::Failed(
            format!("{status} {}", quoted(&String::from_utf8_lossy(body))).trim_end().to_owned(),
        )),
    }
}

fn push_once(all: &mut Vec<String>, text: String) {
    if !all.contains(&text) {
        all.push(text);
    }
}

fn merge_logs(answers: Answers<Logs>, warning: Option<String>, limit: usize) -> Logs {
    let mut merged = Logs { warnings: Vec::from_iter(warning), ..Logs::default() };
    if answers.is_empty() {
        merged
            .warnings
            .push("the master knows no task of it: none has started, or they have ended long ago".to_owned());
    }
    for (Source { task_id, host, has_ended, .. }, answer) in answers {
        match answer {
            Ok(Logs { lines, has_more, warnings, .. }) => {
                let name = logs::source(service_of(&task_id).as_deref(), &task_id);
                merged.has_more |= has_more;
                merged.warnings.extend(warnings.iter().take(2).map(|it| format!("{host}: {}", quoted(it))));
                for mut line in lines {
                    line.source = if line.source.is_empty() { name.clone() } else { line.source };
                    merged.lines.push(line);
                }
            }
            Err(Missing::Gone) if has_ended => {
                push_once(&mut merged.warnings, format!("{host} no longer has the logs of some tasks"))
            }
            Err(Missing::Gone) => {}
            Err(Missing::Failed(why)) => push_once(&mut merged.errors, format!("{host}: {why}")),
        }
    }
    merged.truncate(limit);
    merged
}

fn sum_usage(answers: Answers<Vec<Sample>>, warning: Option<String>) -> UsageHistory {
    let (mut sums, mut warnings) =
        (BTreeMap::<String, BTreeMap<u64, Sample>>::new(), Vec::from_iter(warning));
    for (Source { owner, host, .. }, answer) in answers {
        match answer {
            Ok(samples) => {
                let series = sums.entry(owner).or_default();
                samples.into_iter().for_each(|it| {
                    series.entry(it.time).or_insert(Sample { time: it.time, ..Sample::default() }).add(it)
                });
            }
            Err(Missing::Gone) => {}
            Err(Missing::Failed(why)) => push_once(&mut warnings, format!("{host}: {why}")),
        }
    }
    UsageHistory {
        series: sums.into_iter().map(|(owner, series)| (owner, series.into_values().collect())).collect(),
        warnings,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_the_same_time_are_summed_and_a_silent_agent_is_named() {
        let source = |host: &str| Source {
            task_id: String::new(),
            owner: "/web".into(),
            host: host.into(),
            has_ended: false,
        };
        let sample = |time, cpus| Sample { time, cpus, mem: 1.0, ..Sample::default() };
        let answers = vec![
            (source("a"), Ok(vec![sample(15, 1.0), sample(30, 1.0)])),
            (source("b"), Ok(vec![sample(30, 0.5)])),
            (source("c"), Err(Missing::Failed("silent".into()))),
        ];
        let UsageHistory { series, warnings } = sum_usage(answers, None);
        assert_eq!(series["/web"], [sample(15, 1.0), Sample { mem: 2.0, ..sample(30, 1.5) }]);
        assert_eq!(warnings, ["c: silent"]);
    }
}
