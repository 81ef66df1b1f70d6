//! Which devices a control group of version 2 can use. The kernel has no files for that, but asks a program.

use std::io;
use std::mem::size_of_val;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

use nix::libc;
use rustix::fs::{CWD, Mode, OFlags, openat};

// What the kernel says: why it asks, and about what kind of device. See `bpf_cgroup_dev_ctx` in linux/bpf.h.
const TO_MAKE: i32 = 1;
const CHARACTERS: i32 = 2;

// Instructions that compare, or set, a register and a number.
const EQUAL: u8 = 0x15;
const NOT_EQUAL: u8 = 0x55;
const SET: u8 = 0xb7;
const AND: u8 = 0x57;
const SHIFT_RIGHT: u8 = 0x77;
const EXIT: u8 = 0x95;

fn instruction(code: u8, to: u8, from: u8, offset: i16, number: i32) -> u64 {
    u64::from(code)
        | u64::from(from << 4 | to) << 8
        | u64::from(offset as u16) << 16
        | u64::from(number as u32) << 32
}

/// Allows to make all device files, but to open only character devices with these numbers; a minor number of -1 is any.
fn program(allowed: &[(i64, i64)]) -> Vec<u64> {
    let [result, asked, why, kind, major, minor] = [0, 1, 2, 3, 4, 5];
    let read = |to, offset| instruction(0x61, to, asked, offset, 0);
    let with = |code, register, number| instruction(code, register, 0, 0, number);
    let mut program = vec![read(why, 0), read(kind, 0), read(major, 4), read(minor, 8)];
    program.extend([with(SHIFT_RIGHT, why, 16), with(AND, kind, 0xffff)]);
    let mut allows = vec![program.len()];
    program.push(with(EQUAL, why, TO_MAKE));
    // To the refusal, which follows the numbers: each has two instructions.
    program.push(instruction(NOT_EQUAL, kind, 0, 2 * allowed.len() as i16, CHARACTERS));
    for (allowed_major, allowed_minor) in allowed {
        program.push(instruction(NOT_EQUAL, major, 0, 1, *allowed_major as i32));
        allows.push(program.len());
        program.push(match allowed_minor {
            // Always true here.
            -1 => with(EQUAL, major, *allowed_major as i32),
            number => with(EQUAL, minor, *number as i32),
        });
    }
    program.extend([with(SET, result, 0), with(EXIT, 0, 0)]);
    let end = program.len();
    program.extend([with(SET, result, 1), with(EXIT, 0, 0)]);
    for at in allows {
        program[at] |= ((end - at - 1) as u64) << 16;
    }
    program
}

#[repr(C)]
struct Load {
    kind: u32,
    n_instructions: u32,
    instructions: u64,
    license: u64,
    log: [u64; 2],
    version_and_flags: [u32; 2],
}

#[repr(C)]
struct Attach {
    group: u32,
    program: u32,
    kind: u32,
    flags: u32,
    replaced: u32,
}

#[repr(C)]
struct Query {
    group: u32,
    kind: u32,
    flags: [u32; 2],
    programs: u64,
    n_programs: u32,
    /// The kernel may write here.
    others: [u32; 9],
}

/// `BPF_CGROUP_DEVICE`
const KIND: u32 = 6;

fn bpf<T>(command: libc::c_int, what: &mut T) -> io::Result<libc::c_long> {
    // SAFETY: `what` is the kernel's structure for this command, and what it points to outlives the call.
    let done = unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(what), size_of_val(what)) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(done) }
}

fn opened(program: libc::c_long) -> OwnedFd {
    // SAFETY: the kernel has just opened it.
    unsafe { OwnedFd::from_raw_fd(program as i32) }
}

/// The program that limits a group already.
fn present(group: &OwnedFd) -> io::Result<Option<OwnedFd>> {
    let mut id = 0_u32;
    let programs = std::ptr::from_mut(&mut id) as u64;
    let group = group.as_raw_fd() as u32;
    let mut query = Query { group, kind: KIND, flags: [0; 2], programs, n_programs: 1, others: [0; 9] };
    // BPF_PROG_QUERY, BPF_PROG_GET_FD_BY_ID
    bpf(16, &mut query)?;
    if query.n_programs == 0 { Ok(None) } else { bpf(13, &mut [id, 0, 0]).map(opened).map(Some) }
}

/// Limits a group, and those inside it, for as long as it exists. Replaces the limits that it had.
pub(super) fn limit(group: &Path, allowed: &[(i64, i64)]) -> io::Result<()> {
    // The numbers are those of linux/bpf.h: BPF_PROG_LOAD, BPF_PROG_TYPE_CGROUP_DEVICE.
    let program = program(allowed);
    let mut load = Load {
        kind: 15,
        n_instructions: program.len() as u32,
        instructions: program.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
        log: [0; 2],
        version_and_flags: [0; 2],
    };
    let loaded = bpf(5, &mut load).map(opened)?;
    let group = openat(CWD, group, OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    let present = present(&group)?;
    let number = |file: &OwnedFd| file.as_raw_fd() as u32;
    // BPF_PROG_ATTACH with BPF_F_ALLOW_MULTI: programs of outer groups count, too. And BPF_F_REPLACE.
    let mut attach = Attach {
        group: number(&group),
        program: number(&loaded),
        kind: KIND,
        flags: if present.is_some() { 2 | 4 } else { 2 },
        replaced: present.as_ref().map_or(0, number),
    };
    bpf(8, &mut attach).map(drop)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn only_allowed_devices_can_be_opened() {
        let test = "only_allowed_devices_can_be_opened";
        // Version 2 alone, or beside version 1.
        let found = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new);
        let found =
            found.into_iter().find(|it| it.join("cgroup.procs").exists() && nix::unistd::geteuid().is_root());
        let Some(hierarchy) = found else {
            assert!(std::env::var("CI").as_deref() != Ok("true"), "{test}: needs root and control groups");
            return eprintln!("skipped {test}: needs root, and version 2 of control groups");
        };
        let group = hierarchy.join(format!("mesos-test-{}", std::process::id()));
        fs::create_dir(&group).unwrap();
        // The first limits do not count any more.
        limit(&group, &[(1, 5)]).unwrap();
        limit(&group, &[(5, -1), (1, 3)]).unwrap();
        let script = "echo $$ > $0/cgroup.procs && : < /dev/null && ! (: < /dev/zero) 2> /dev/null && mknod $0.d c 1 5";
        let device = std::env::temp_dir().join("mesos-test-device");
        let script = script.replace("$0.d", &device.display().to_string());
        let status = Command::new("sh").args(["-c", &script]).arg(&group).status();
        let _ = fs::remove_file(device);
        fs::remove_dir(&group).unwrap();
        assert!(status.unwrap().success());
    }
}
