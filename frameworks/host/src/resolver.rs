//! `GET /find`: asks each scheduler, as the client, what a name could mean, and chooses by the rules of [`mesos_api::names`].

use libprocess::http::{Body, Method, Realm, Request, Response, RouteOptions, StatusCode};
use libprocess::{Context, Future, Pid, Process};
use mesos_api::names::{Candidate, Kind, Lookup, Match, NameError};

use super::query::Parameter::{Flag, Text};
use super::query::{check_query, has_flag};
use super::responses::{response, unavailable};
use super::{Host, Hosted};

/// The longest name, in bytes.
const NAME_MAX: usize = 4096;

type Source = Box<dyn Fn(Request) -> Future<Response> + Send>;

/// The process that resolves names. Spawn it with the ID [`Resolver::ID`].
#[derive(Default)]
pub struct Resolver(Vec<(&'static [Kind], Source)>);

impl Resolver {
    /// The ID of the process, which is also its path.
    pub const ID: &str = "find";

    /// Adds a scheduler that lists [`Candidate`]s of these `kinds` at `rest` below `path`, one of its [`Hosted::PATHS`].
    pub fn add<S: Hosted>(
        &mut self,
        host: Pid<Host<S>>,
        kinds: &'static [Kind],
        path: &'static str,
        rest: &'static [&'static str],
    ) {
        self.0.push((
            kinds,
            Box::new(move |request| {
                let request = Request { rest: rest.iter().map(ToString::to_string).collect(), ..request };
                host.dispatch(move |host, ctx| host.answer(path, request, ctx)).flatten()
            }),
        ));
    }

    fn find(&mut self, request: Request, _: &mut Context<Self>) -> Future<Response> {
        if let Err(error) =
            check_query(&request, &[Text("name"), Text("kinds"), Text("directory"), Flag("anywhere")])
        {
            return Future::ready(Response::text(StatusCode::BAD_REQUEST, error.to_string()));
        }
        let parameter = |name| request.query.get(name).cloned().unwrap_or_default();
        let kinds = match request.query.get("kinds") {
            Some(list) => list.split(',').map(Kind::parse).collect(),
            None => Some(Kind::ALL.to_vec()),
        };
        let Some(kinds) = kinds.filter(|_| parameter("name").len() <= NAME_MAX) else {
            let why =
                format!("expected a name of at most {NAME_MAX} bytes, and kinds such as stack,service,job");
            return Future::ready(Response::text(StatusCode::BAD_REQUEST, why));
        };
        let lookup = Lookup { word: parameter("name"), kinds, anywhere: has_flag(&request, "anywhere") };
        let query = [("name", lookup.name().1.to_owned()), ("directory", parameter("directory"))];
        // The path and the query string stay, so that a standby redirects to the leader's resolver.
        let ask = |(kinds, source): &(&[Kind], Source)| {
            let is_needed = kinds.iter().any(|it| lookup.takes(*it));
            source(Request {
                method: Method::GET,
                path: request.path.clone(),
                rest: Vec::new(),
                query_string: request.query_string.clone(),
                query: query.clone().map(|(name, value)| (name.to_owned(), value)).into(),
                headers: request.headers.clone(),
                body: Default::default(),
                incoming: None,
                principal: request.principal.clone(),
                ..request
            })
            .map(move |response| (is_needed, response))
        };
        let responses = Future::all(self.0.iter().map(ask).collect::<Vec<_>>()).outcome();
        responses.map(move |it| {
            it.map_or_else(|_| unavailable("a scheduler has stopped"), |it| choose(&lookup, it))
        })
    }
}

/// A needed scheduler that has not answered may have a better match than any but an ID. One that refuses the client has none. The
/// others only improve the error.
fn choose(lookup: &Lookup, responses: Vec<(bool, Response)>) -> Response {
    let (mut candidates, mut refusals, mut failures) = (Vec::<Candidate>::new(), Vec::new(), Vec::new());
    let n_needed = responses.iter().filter(|(is_needed, _)| *is_needed).count();
    for (is_needed, response) in responses {
        let listed = match &response.body {
            Body::Bytes(body) if response.status == StatusCode::OK => {
                serde_json::from_slice::<Vec<_>>(body).ok()
            }
            _ => None,
        };
        match listed {
            Some(listed) => candidates.extend(listed),
            None if !is_needed => {}
            None if response.status == StatusCode::FORBIDDEN => refusals.push(response),
            None => failures.push(response),
        }
    }
    let failure = if refusals.len() == n_needed { refusals.pop() } else { failures.pop() };
    let has_id = candidates.iter().any(|it| it.by == Match::Id);
    failure.filter(|_| !has_id).unwrap_or_else(|| match lookup.choose(candidates) {
        Ok(object) => response(StatusCode::OK, &object),
        Err(error @ NameError::Unknown(_)) => Response::text(StatusCode::NOT_FOUND, error.to_string()),
        Err(error) => Response::text(StatusCode::BAD_REQUEST, error.to_string()),
    })
}

impl Process for Resolver {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let help = "The stack, service or job that a name stands for: /find?name=web&kinds=stack,service.";
        let options =
            RouteOptions { realm: Some(Realm::ReadWrite), ..RouteOptions::help(help).only(Method::GET) };
        ctx.route_with("/", options, Self::find);
    }
}
