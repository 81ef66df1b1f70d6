//! Prints the specs of the Compose project in the current directory as JSON, without a cluster.

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

use mesos_compose::{File, Options, Project, SecretStore, Target};

fn specs() -> Result<String, Box<dyn Error>> {
    let mut options = Options { environment: std::env::vars().collect(), ..Options::default() };
    let mut files = Vec::new();
    for path in options.locate_files(Path::new("."))? {
        files.push(File { text: std::fs::read_to_string(&path)?, path });
    }
    let target = Target {
        group: "/stack".to_owned(),
        secret_store: Some(SecretStore { prefix: "stack".to_owned(), fingerprint_key: String::new() }),
        registry: Some("registry.example".to_owned()),
        ..Target::default()
    };
    let stack = Project::load(&files, &options)?.translate(&target)?;
    Ok(serde_json::to_string_pretty(&stack.services)?)
}

fn main() -> ExitCode {
    match specs() {
        Ok(json) => {
            println!("{json}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
