//! The description of the stacks API in OpenAPI 3.1. Its schemas are derived from the types of the bodies.

use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use crate::spec::Invalid;
use crate::stacks::{Apply, Plan, StackSpecs, StackStatus};

pub(super) fn document() -> Value {
    let settings =
        SchemaSettings::draft2020_12().with(|it| it.definitions_path = "/components/schemas".into());
    let mut schemas = settings.into_generator();
    let body = |description: &str, schema| json!({"description": description, "content": {"application/json": {"schema": schema}}});
    let error = body("The request has changed nothing.", schemas.subschema_for::<Invalid>());
    let id = |description: &str| {
        let description =
            format!("{description}, without the leading slash. Its other slashes are not escaped.");
        json!({"name": "id", "in": "path", "required": true, "description": description, "schema": {"type": "string"}})
    };
    let query = |name: &str, kind: &str, description: &str| json!({"name": name, "in": "query", "description": description, "schema": {"type": kind}});
    let of_stack = json!([
        id("A stack, or one of its services"),
        query("revision", "integer", "The default is the latest.")
    ]);
    let accepted = json!({"202": {"description": "It has begun."}, "default": error});
    let mut request = body("The change.", schemas.subschema_for::<Apply>());
    request["required"] = true.into();
    let paths = json!({
        "/apply": {"post": {
            "operationId": "apply",
            "summary": "Applies a change, or returns its plan.",
            "requestBody": request,
            "responses": {"200": body("What the change does.", schemas.subschema_for::<Plan>()), "default": error},
        }},
        "/stacks/{id}": {"get": {
            "operationId": "getStack",
            "summary": "Returns a stack's services and history, and how a revision has ended.",
            "parameters": of_stack,
            "responses": {"200": body("The status.", schemas.subschema_for::<StackStatus>()), "default": error},
        }},
        "/specs/{id}": {"get": {
            "operationId": "getSpecs",
            "summary": "Returns the specs and the source file of a revision.",
            "parameters": of_stack,
            "responses": {"200": body("The revision.", schemas.subschema_for::<StackSpecs>()), "default": error},
        }},
        "/promote/{id}": {"post": {
            "operationId": "promote",
            "summary": "Lets a service's upgrade continue past its canaries.",
            "parameters": [id("A service"), query("force", "boolean", "Does not wait for the canaries to be stable.")],
            "responses": accepted,
        }},
        "/run/{id}": {"post": {
            "operationId": "run",
            "summary": "Starts a run of a scheduled service now.",
            "parameters": [id("A service")],
            "responses": accepted,
        }},
    });
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Mesos stacks", "version": env!("CARGO_PKG_VERSION")},
        "servers": [{"url": format!("/{}/v1", crate::ID)}],
        "security": [{"basic": []}, {"bearer": []}, {}],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "securitySchemes": {"basic": {"type": "http", "scheme": "basic"}, "bearer": {"type": "http", "scheme": "bearer"}},
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reference_has_its_schema() {
        let document = document();
        let text = document.to_string();
        let targets: Vec<_> =
            text.split("\"$ref\":\"#").skip(1).filter_map(|it| it.split('"').next()).collect();
        assert!(targets.contains(&"/components/schemas/ServiceSpec"));
        assert_eq!(targets.iter().find(|it| document.pointer(it).is_none()), None);
    }
}
