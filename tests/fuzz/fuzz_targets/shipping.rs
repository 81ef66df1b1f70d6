//! Fuzzes the frames, record names and archives of shipments. An archive must not write outside its destination.
#![cfg_attr(fuzzing, no_main)]

use std::fs;

use mesos_batch_shipping::batch::Batch;
use mesos_batch_shipping::protocol::{
    ARCHIVE_VERSION, ArchiveName, Data, Frame, INPUT, Operation, Reply, Request,
};
use mesos_batch_shipping::{Remote, ShipError, Transport};
use mesos_fuzz::fuzz_target;
use sha2::{Digest, Sha256};

/// Serves an archive as a record of one chunk.
struct Archive<'a>(&'a [u8]);

impl Transport for Archive<'_> {
    fn call(&self, requests: &[Request]) -> Result<Vec<Reply>, ShipError> {
        let is_record = matches!(requests[0].operation, Operation::GetRecord(_));
        Ok(vec![Reply::Data(Data::from(if is_record {
            Sha256::digest(self.0).to_vec()
        } else {
            self.0.to_vec()
        }))])
    }
}

/// Gives each block a valid tar checksum, which a fuzzer would rarely find. See "ustar Interchange Format" in pax(1p).
fn with_checksums(input: &[u8]) -> Vec<u8> {
    let mut archive = input.to_vec();
    for block in archive.as_chunks_mut::<512>().0 {
        block[148..156].fill(b' ');
        let sum: u32 = block.iter().copied().map(u32::from).sum();
        block[148..156].copy_from_slice(format!("{sum:07o}\0").as_bytes());
    }
    archive
}

fuzz_target!(|input: &[u8]| {
    Frame::<Request>::decode(input);
    Batch::<Request>::decode(input);
    ArchiveName::parse(&String::from_utf8_lossy(input));

    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("root");
    fs::create_dir(&root).unwrap();
    let archive = [vec![ARCHIVE_VERSION], with_checksums(input)].concat();
    _ = Remote::new(&Archive(&archive), 1).download(INPUT, &root);
    assert_eq!(fs::read_dir(&parent).unwrap().count(), 1);
});
