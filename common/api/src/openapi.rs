//! Builds the description of the HTTP API in [OpenAPI 3.1](https://spec.openapis.org/oas/v3.1.0).
//!
//! schemars derives the schemas from the types of the bodies. Each scheduler adds its operations beside its routes.

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::logs::{Logs, Stream};
use crate::names::Object;
use crate::usage::UsageHistory;
use crate::views::{AgentRow, Page, ProblemRow, TaskRow};

/// A description under construction.
pub struct Document {
    schemas: SchemaGenerator,
    paths: Map<String, Value>,
    error: Value,
}

/// An operation of a [`Document`].
pub struct Operation<'a> {
    schemas: &'a mut SchemaGenerator,
    fields: &'a mut Value,
}

impl Document {
    /// Starts with the operations of the master itself. `E` is the body of an error in JSON.
    pub fn new<E: JsonSchema>() -> Document {
        let settings =
            SchemaSettings::draft2020_12().with(|it| it.definitions_path = "/components/schemas".into());
        // Generators put a default into each request, or reject one that is not a scalar.
        let without_defaults = RecursiveTransform(|schema: &mut Schema| drop(schema.remove("default")));
        let mut schemas = settings.with_transform(without_defaults).into_generator();
        let error = json!({
            "description": "The request was refused. With 503, it can be repeated.",
            "content": {"application/json": {"schema": schemas.subschema_for::<E>()}, "text/plain": {"schema": {"type": "string"}}},
        });
        let mut document = Document { schemas, paths: Map::new(), error };
        describe_master(&mut document);
        document
    }

    /// Adds an operation. `id` is its tag and its name, such as `jobs.submit`, and `request` is such as `POST /jobs/queue/submit`.
    pub fn add(&mut self, id: &str, request: &str, summary: &str) -> Operation<'_> {
        let ((tag, name), (method, path)) =
            (id.split_once('.').unwrap_or_default(), request.split_once(' ').unwrap_or_default());
        let fields = &mut self.paths.entry(path).or_insert(Value::Null)[method.to_ascii_lowercase()];
        *fields = json!({"tags": [tag], "operationId": name, "summary": summary, "parameters": [], "responses": {"default": self.error}});
        Operation { schemas: &mut self.schemas, fields }
    }

    /// Returns the description as JSON.
    pub fn finish(mut self) -> Value {
        let mut schemas = self.schemas.take_definitions(true);
        schemas.values_mut().for_each(merge_constants);
        name_variants(&mut schemas);
        json!({
            "openapi": "3.1.0",
            "info": {"title": "Mesos", "version": env!("CARGO_PKG_VERSION"), "description": "Stacks, jobs, logs and machines. See /docs/http-api.md."},
            "security": [{"bearer": []}, {"basic": []}, {}],
            "paths": self.paths,
            "components": {
                "schemas": schemas,
                "securitySchemes": {"basic": {"type": "http", "scheme": "basic"}, "bearer": {"type": "http", "scheme": "bearer"}},
            },
        })
    }
}

/// Replaces the variants without fields by one `enum`, which generators support better than a `oneOf` of constants.
fn merge_constants(schema: &mut Value) {
    let Some(variants) = schema.get_mut("oneOf").and_then(Value::as_array_mut) else { return };
    let (mut names, mut lines) = (Vec::new(), Vec::new());
    for variant in variants.extract_if(.., |it| it["type"] == "string") {
        names.extend(
            variant.get("const").into_iter().chain(variant["enum"].as_array().into_iter().flatten()).cloned(),
        );
        lines.extend(
            variant["const"]
                .as_str()
                .zip(variant["description"].as_str())
                .map(|(name, text)| format!("- `{name}`: {text}")),
        );
    }
    if variants.is_empty() {
        let description =
            format!("{}\n\n{}", schema["description"].as_str().unwrap_or_default(), lines.join("\n"));
        *schema = json!({"type": "string", "enum": names, "description": description});
    } else if !names.is_empty() {
        variants.push(json!({"type": "string", "enum": names, "description": lines.join("\n")}));
    }
}

/// Gives each variant with fields a schema of its own, such as `ChangeDeploy`. Generators name their types after it.
fn name_variants(schemas: &mut Map<String, Value>) {
    let mut named = Map::new();
    for (name, schema) in schemas.iter_mut() {
        for variant in schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(tag) = variant["required"][0].as_str() else { continue };
            let words = tag.split('_').filter_map(|word| word.split_at_checked(1));
            let name = words.fold(name.clone(), |name, (first, rest)| name + &first.to_uppercase() + rest);
            let reference = json!({"$ref": format!("#/components/schemas/{name}")});
            named.insert(name, std::mem::replace(variant, reference));
        }
    }
    for (name, schema) in named {
        assert!(schemas.insert(name.clone(), schema).is_none(), "two schemas are named {name}");
    }
}

impl Operation<'_> {
    fn parameter<T: JsonSchema>(self, name: &str, place: &str, is_required: bool, description: &str) -> Self {
        let schema = self.schemas.subschema_for::<T>();
        let parameter = json!({"name": name, "in": place, "required": is_required, "description": description, "schema": schema});
        self.fields["parameters"].as_array_mut().into_iter().for_each(|all| all.push(parameter.clone()));
        self
    }

    /// Describes the `{id}` in its path.
    pub fn id(self, description: &str) -> Self {
        self.parameter::<String>("id", "path", true, description)
    }

    /// Adds an optional query parameter.
    pub fn query<T: JsonSchema>(self, name: &str, description: &str) -> Self {
        self.parameter::<T>(name, "query", false, description)
    }

    /// Adds a required query parameter.
    pub fn required<T: JsonSchema>(self, name: &str, description: &str) -> Self {
        self.parameter::<T>(name, "query", true, description)
    }

    /// Sets the body of the request.
    pub fn body<T: JsonSchema>(self) -> Self {
        let schema = self.schemas.subschema_for::<T>();
        self.fields["requestBody"] =
            json!({"required": true, "content": {"application/json": {"schema": schema}}});
        self
    }

    /// Sets the body of the response with status 200.
    pub fn returns<T: JsonSchema>(self) {
        let schema = self.schemas.subschema_for::<T>();
        self.fields["responses"]["200"] =
            json!({"description": "Success.", "content": {"application/json": {"schema": schema}}});
    }

    /// Adds a successful response without a body.
    pub fn responds(self, status: u16, description: &str) -> Self {
        self.fields["responses"][status.to_string()] = json!({"description": description});
        self
    }

    /// Makes it return a [`Page`] of a list.
    pub fn lists<R: JsonSchema>(self) {
        self.query::<String>("filter", "Terms such as `web state:running`. See /docs/lists.md.")
            .query::<String>("sort", "The name of a field, after `-` for descending order.")
            .query::<u32>("from", "The number of rows to skip.")
            .query::<u32>("rows", "The number of rows: 100 by default, and at most 1,000.")
            .returns::<Page<R>>();
    }

    fn of_subject(self) -> Self {
        self.query::<String>(
            "stack",
            "A stack's ID. Give exactly one of `stack`, `service`, `job` and `task`.",
        )
        .query::<String>("service", "A service's ID.")
        .query::<String>("job", "A job's ID, or one task of a sweep, such as `12_3`.")
        .query::<String>("task", "A task's ID.")
        .query::<String>("framework", "The ID of the framework of `task`.")
    }
}

fn describe_master(api: &mut Document) {
    api.add("names.find", "GET /find", "Returns the stack, service or job that a name stands for.")
        .required::<String>("name", "An ID, a job's name, or the end of a path.")
        .query::<String>("kinds", "Some of `stack,service,job`.")
        .query::<String>("directory", "A job's name stands for a job that was submitted from this directory.")
        .query::<bool>("anywhere", "Whether it may also stand for a job from another directory.")
        .returns::<Object>();
    api.add(
        "logs.get_logs",
        "GET /logs",
        "Returns the last lines of a log, or the last that contain a text.",
    )
    .of_subject()
    .query::<String>("search", "A text, in which case is ignored.")
    .query::<Stream>("stream", "The default is both.")
    .query::<f64>("since", "In Unix seconds.")
    .query::<u32>("limit", "The number of lines: 100 by default, and at most 1,000.")
    .returns::<Logs>();
    api.add("logs.get_usage", "GET /usage", "Returns the last three hours of CPU, memory and GPU usage.")
        .of_subject()
        .returns::<UsageHistory>();
    api.add("machines.list_machines", "GET /views/agents", "Lists the machines that run tasks.")
        .lists::<AgentRow<'_>>();
    api.add("machines.list_tasks", "GET /views/tasks", "Lists what runs on them, and what has ended lately.")
        .lists::<TaskRow<'_>>();
    api.add("machines.list_problems", "GET /views/problems", "Lists what needs attention.")
        .lists::<ProblemRow<'_>>();
    api.add(
        "stacks.list_conditions",
        "GET /views/conditions",
        "Lists how services differ from their specs, even for a moment.",
    )
    .lists::<ProblemRow<'_>>();
}
