//! The device allowlist for cgroups v2, which has no device control files and runs an eBPF program instead.
//! See bpf(2).

use std::io;
use std::mem::size_of_val;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

use nix::libc;
use rustix::fs::{CWD, Mode, OFlags, openat};

// The access type and device type that the kernel passes. See `bpf_cgroup_dev_ctx` in linux/bpf.h.
const ACCESS_MKNOD: i32 = 1;
const DEVICE_CHAR: i32 = 2;

// eBPF opcodes. All but `EXIT` take a register and an immediate.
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

/// Builds a program that allows mknod of any device, but opening only the character devices in `allowed`. A
/// minor number of -1 is a wildcard. With `only_major`, the list applies to just those character devices, and all others are allowed.
fn program(allowed: &[(i64, i64)], only_major: Option<u32>) -> Vec<u64> {
    let [result, asked, why, kind, major, minor] = [0, 1, 2, 3, 4, 5];
    let read = |to, offset| instruction(0x61, to, asked, offset, 0);
    let with = |code, register, number| instruction(code, register, 0, 0, number);
    let mut program = vec![read(why, 0), read(kind, 0), read(major, 4), read(minor, 8)];
    program.extend([with(SHIFT_RIGHT, why, 16), with(AND, kind, 0xffff)]);
    let mut allows = vec![program.len()];
    program.push(with(EQUAL, why, ACCESS_MKNOD));
    if let Some(restricted) = only_major {
        allows.extend([program.len(), program.len() + 1]);
        program.extend([with(NOT_EQUAL, kind, DEVICE_CHAR), with(NOT_EQUAL, major, restricted as i32)]);
    }
    // Jump to the deny block, which follows the allowlist. Each entry takes two instructions.
    program.push(instruction(NOT_EQUAL, kind, 0, 2 * allowed.len() as i16, DEVICE_CHAR));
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
struct ProgLoadAttr {
    kind: u32,
    n_instructions: u32,
    instructions: u64,
    license: u64,
    log: [u64; 2],
    version_and_flags: [u32; 2],
}

#[repr(C)]
struct ProgAttachAttr {
    group: u32,
    program: u32,
    kind: u32,
    flags: u32,
    replaced: u32,
}

#[repr(C)]
struct ProgQueryAttr {
    group: u32,
    kind: u32,
    flags: [u32; 2],
    programs: u64,
    n_programs: u32,
    /// Space for the fields that the kernel may write.
    others: [u32; 9],
}

/// `BPF_CGROUP_DEVICE`
const ATTACH_TYPE: u32 = 6;

fn bpf<T>(command: libc::c_int, what: &mut T) -> io::Result<libc::c_long> {
    // SAFETY: `what` is the `bpf_attr` layout for this command, and the memory it points to outlives the
    // call.
    let done = unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(what), size_of_val(what)) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(done) }
}

fn opened(program: libc::c_long) -> OwnedFd {
    // SAFETY: the kernel has just returned this file descriptor, and nothing else owns it.
    unsafe { OwnedFd::from_raw_fd(program as i32) }
}

/// Returns the device program that is attached to a cgroup, if any.
fn present(group: &OwnedFd) -> io::Result<Option<OwnedFd>> {
    let mut id = 0_u32;
    let programs = std::ptr::from_mut(&mut id) as u64;
    let group = group.as_raw_fd() as u32;
    let mut query =
        ProgQueryAttr { group, kind: ATTACH_TYPE, flags: [0; 2], programs, n_programs: 1, others: [0; 9] };
    // BPF_PROG_QUERY, BPF_PROG_GET_FD_BY_ID
    bpf(16, &mut query)?;
    if query.n_programs == 0 { Ok(None) } else { bpf(13, &mut [id, 0, 0]).map(opened).map(Some) }
}

/// Restricts the devices of a cgroup and its descendants for the cgroup's lifetime. Replaces the previous
/// program.
pub(super) fn limit(group: &Path, allowed: &[(i64, i64)], only_major: Option<u32>) -> io::Result<()> {
    // The constants are from linux/bpf.h: BPF_PROG_LOAD, BPF_PROG_TYPE_CGROUP_DEVICE.
    let program = program(allowed, only_major);
    let mut load = ProgLoadAttr {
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
    // BPF_PROG_ATTACH with BPF_F_ALLOW_MULTI, so that the programs of ancestor cgroups also run, and with
    // BPF_F_REPLACE if a program is attached.
    let mut attach = ProgAttachAttr {
        group: number(&group),
        program: number(&loaded),
        kind: ATTACH_TYPE,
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
    #[ignore = "needs root: cargo xtask privileged"]
    fn only_allowed_devices_can_be_opened() {
        // The unified or the hybrid hierarchy.
        let found = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new);
        let found = found.into_iter().find(|it| it.join("cgroup.procs").exists());
        let hierarchy = found.expect("cgroup v2 is mounted");
        let group = hierarchy.join(format!("mesos-test-{}", std::process::id()));
        fs::create_dir(&group).unwrap();
        // The second allowlist replaces the first.
        limit(&group, &[(1, 5)], Some(1)).unwrap();
        let script = "echo $$ > $0/cgroup.procs && : < /dev/ptmx && : < /dev/zero && ! (: < /dev/urandom) 2> /dev/null";
        let of_one_major = Command::new("sh").args(["-c", script]).arg(&group).status();
        limit(&group, &[(5, -1), (1, 3)], None).unwrap();
        let script = "echo $$ > $0/cgroup.procs && : < /dev/null && ! (: < /dev/zero) 2> /dev/null && mknod $0.d c 1 5";
        let device = std::env::temp_dir().join("mesos-test-device");
        let script = script.replace("$0.d", &device.display().to_string());
        let status = Command::new("sh").args(["-c", &script]).arg(&group).status();
        let _ = fs::remove_file(device);
        fs::remove_dir(&group).unwrap();
        assert!(of_one_major.unwrap().success() && status.unwrap().success());
    }
}
