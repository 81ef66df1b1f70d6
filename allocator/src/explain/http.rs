//! The HTTP endpoints `/allocator/explain`, `/allocator/roles` and `/allocator/offer_constraints_debug`.

use std::collections::BTreeMap;

use libprocess::http::{Method, Realm, Request, Response, RouteOptions, StatusCode};
use libprocess::{Context, quoted};
use mesos_api::v1::{AgentId, FrameworkId};
use serde::Serialize;

use super::{ExplainQuery, Page};
use crate::{AllocatorError, AllocatorProcess};

impl AllocatorProcess {
    /// Installs the endpoints.
    pub(crate) fn install_explanations(ctx: &mut Context<Self>) {
        let options = |summary: &str, description: &str| RouteOptions {
            description: description.to_owned(),
            ..RouteOptions::help(summary).only(Method::GET).realm(Realm::ReadOnly)
        };
        let page = "`limit` is at most 1000; `offset` is the number of entries to skip.";
        let explain = format!(
            "Query parameters: `framework=ID`; optionally `agent=ID` and `role=NAME` to ask about one agent or role, \
             and `limit=N` (20) and `offset=N` (0) to choose the agents that are listed for each reason. {page}"
        );
        let summary = "Explains why a framework is offered agents or not.";
        ctx.route_with("/explain", options(summary, &explain), Self::serve_explanation);
        let roles = format!("Query parameters: `limit=N` (100) and `offset=N` (0). {page}");
        let summary = "Lists roles with their weight, share, quota and consumption.";
        ctx.route_with("/roles", options(summary, &roles), Self::serve_roles);
        let summary = "Lists the agents that the offer constraints of each framework exclude.";
        ctx.route_with("/offer_constraints_debug", options(summary, &roles), Self::serve_constraints);
    }

    fn serve_explanation(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        let query = &request.query;
        let asked = parse_page(query, &["framework", "agent", "role"], 20).and_then(|page| {
            let id =
                query.get("framework").filter(|id| !id.is_empty()).ok_or(QueryError::MissingFramework)?;
            let agent = query.get("agent").map(|id| AgentId::from(id.as_str()));
            Ok((FrameworkId::from(id.as_str()), agent, page))
        });
        let (framework_id, agent, page) = match asked {
            Ok(asked) => asked,
            Err(why) => return bad_request(why),
        };
        let role = query.get("role").map(String::as_str);
        let question = ExplainQuery { agent: agent.as_ref(), role, page };
        match self.state().explain(ctx.now(), &framework_id, &question) {
            Ok(explanation) => json(&request, &explanation.dated(ctx.wall_time())),
            Err(error) => Response::text(StatusCode::NOT_FOUND, not_found(&error)),
        }
    }

    fn serve_roles(&mut self, request: Request, _: &mut Context<Self>) -> Response {
        match parse_page(&request.query, &[], 100) {
            Ok(page) => json(&request, &self.state().describe_roles(page)),
            Err(why) => bad_request(why),
        }
    }

    /// Does not support `jsonp`, as in Mesos.
    fn serve_constraints(&mut self, request: Request, _: &mut Context<Self>) -> Response {
        match parse_page(&request.query, &[], 100) {
            Ok(page) => match serde_json::to_vec(&self.state().constraints_debug(page)) {
                Ok(document) => Response::json(document),
                Err(error) => serialization_failed(&error),
            },
            Err(why) => bad_request(why),
        }
    }
}

/// Why the query string of a request is invalid.
#[derive(Debug, thiserror::Error)]
enum QueryError {
    #[error("name a framework, as in `/allocator/explain?framework=ID`; `/master/frameworks` lists the ids")]
    MissingFramework,
    #[error("unknown parameter `{}`; expected one of {}", quoted(.name), .names.join(", "))]
    UnknownParameter { name: String, names: Vec<String> },
    #[error("`{name}` is `{}`, but must be a whole number from 0 to {most}", quoted(.text))]
    InvalidNumber { name: String, text: String, most: usize },
}

/// Parses the pagination parameters. Rejects any parameter that is neither a common one nor in `others`.
fn parse_page(query: &BTreeMap<String, String>, others: &[&str], limit: usize) -> Result<Page, QueryError> {
    for name in query.keys() {
        let known = ["limit", "offset", "jsonp"];
        if !known.contains(&name.as_str()) && !others.contains(&name.as_str()) {
            let names: Vec<String> = others.iter().chain(&known).map(|name| format!("`{name}`")).collect();
            return Err(QueryError::UnknownParameter { name: name.clone(), names });
        }
    }
    let number = |name: &str, default: usize, most: usize| match query.get(name) {
        None => Ok(default),
        Some(text) => match text.parse::<usize>() {
            Ok(number) if number <= most => Ok(number),
            _ => Err(QueryError::InvalidNumber { name: name.to_owned(), text: text.clone(), most }),
        },
    };
    Ok(Page {
        limit: number("limit", limit, Page::LIMIT_MAX)?,
        offset: number("offset", 0, u32::MAX as usize)?,
    })
}

fn bad_request(why: QueryError) -> Response {
    Response::text(StatusCode::BAD_REQUEST, format!("{why}\n"))
}

fn not_found(error: &AllocatorError) -> String {
    match error {
        AllocatorError::UnknownFramework(id) => {
            format!("no framework has the id `{}`; `/master/frameworks` lists the known ones\n", quoted(id))
        }
        AllocatorError::UnknownAgent(id) => {
            format!("no agent has the id `{}`; `/master/slaves` lists the known ones\n", quoted(id))
        }
        other => format!("{}\n", quoted(other)),
    }
}

fn json(request: &Request, document: &impl Serialize) -> Response {
    match serde_json::to_vec(document) {
        Ok(document) => request.json(document),
        Err(error) => serialization_failed(&error),
    }
}

fn serialization_failed(error: &serde_json::Error) -> Response {
    tracing::error!(%error, "failed to serialize the response as JSON");
    Response::new(StatusCode::INTERNAL_SERVER_ERROR)
}
