//! Stored data that no answer shows whole.

use std::fs;

use mesos_auth::directory::Directory;
use mesos_batch_api::Program;
use mesos_master::{Backup, read_directory};
use serde_json::Value;

use crate::compare::assert_keeps;
use crate::fixture::{Fixture, releases};

#[test]
fn a_directory_copy_has_all_that_the_registry_has() {
    for release in releases() {
        let fixture = Fixture::unpack(&release);
        let copy = Directory::decode_copy(fixture.read("machine/master-keys/directory").as_bytes());
        let original = read_directory(&fixture.path("machine/master/registry")).expect("a registry");
        assert_eq!(copy.expect("a copy").encode_copy(), original.expect("a directory").encode_copy());
    }
}

/// The queue decodes a program only to launch it, and some of these jobs need root, or never start.
#[test]
fn the_programs_of_jobs_keep_their_options() {
    for release in releases() {
        let fixture = Fixture::unpack(&release);
        let backup =
            Backup::decode(&fs::read(fixture.path("cluster.backup")).expect("a file")).expect("a backup");
        let mut programs = Vec::new();
        for (_, entries) in backup.registry().stores() {
            for (name, entry) in entries.list("").entries {
                // The other blobs are commands.
                if name.contains("queue/blob/") && entry.value.starts_with('{') {
                    programs.push(serde_json::from_str::<Value>(&entry.value).expect("JSON"));
                }
            }
        }
        assert!(programs.iter().any(|program| program["image"] == "base:1"), "{programs:?}");
        for stored in programs {
            let program: Program = serde_json::from_str(&stored.to_string()).expect("a program");
            assert_keeps("program", &stored, &serde_json::to_value(program).expect("JSON"));
        }
    }
}
