//! Saves the pictures of benchmarks.

use std::path::Path;

use crate::shell::Shell;
use crate::{chosen_parts, is_full};

/// Returns today's date, the processor, the memory and the kernel, for the caption of a picture.
pub fn date_and_machine() -> crate::Result<String> {
    let shell = Shell { directory: "/".into(), env: Vec::new(), uid: None };
    shell.run(
        r#"cpu=$(sed -n 's/^model name.*: //p' /proc/cpuinfo | head -1)
        gib=$((($(getconf _PHYS_PAGES) * $(getconf PAGE_SIZE) + (1 << 29)) >> 30))
        echo "$(date -u +%F), $(nproc) cores of ${cpu:-$(uname -m)}, $gib GiB, Linux $(uname -r | cut -d. -f1,2)""#,
    )
}

/// Writes a picture to `docs/pictures/` after a full run of all parts, and otherwise next to the `mesos` binary.
pub fn save(name: &str, svg: &str) -> crate::Result<()> {
    let path = match is_full() && chosen_parts().is_empty() {
        true => Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("docs/pictures").join(name),
        false => mesos_testkit::binary().with_file_name(name),
    };
    std::fs::write(&path, svg)?;
    println!("drawn: {}", path.display());
    Ok(())
}
