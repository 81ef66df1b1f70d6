//! Describes the wait status of a process as text.

/// The names of signals as `strsignal` returns them, by number.
const SIGNALS: [&str; 32] = [
    "Unknown signal 0",
    "Hangup",
    "Interrupt",
    "Quit",
    "Illegal instruction",
    "Trace/breakpoint trap",
    "Aborted",
    "Bus error",
    "Floating point exception",
    "Killed",
    "User defined signal 1",
    "Segmentation fault",
    "User defined signal 2",
    "Broken pipe",
    "Alarm clock",
    "Terminated",
    "Stack fault",
    "Child exited",
    "Continued",
    "Stopped (signal)",
    "Stopped",
    "Stopped (tty input)",
    "Stopped (tty output)",
    "Urgent I/O condition",
    "CPU time limit exceeded",
    "File size limit exceeded",
    "Virtual timer expired",
    "Profiling timer expired",
    "Window changed",
    "I/O possible",
    "Power failure",
    "Bad system call",
];

/// Returns the exit code in a raw wait status, or `None` if a signal terminated the process.
pub fn exit_code(status: i32) -> Option<i32> {
    (status & 0x7f == 0).then_some((status >> 8) & 0xff)
}

/// A raw wait status as text: `exited with status 1`, `terminated with signal Killed`.
pub fn describe(status: i32) -> String {
    match exit_code(status) {
        Some(code) => format!("exited with status {code}"),
        None => {
            let number = (status & 0x7f) as usize;
            let name =
                SIGNALS.get(number).map_or_else(|| format!("Unknown signal {number}"), |n| (*n).to_owned());
            let core = if status & 0x80 == 0 { "" } else { " (core dumped)" };
            format!("terminated with signal {name}{core}")
        }
    }
}

/// Returns the status that a shell would report for a task: its exit code, or 128 + its signal.
///
/// `TaskStatus` has no field for it. The built-in executors, like Apache's, send the text of [`describe`] after the word
/// `Command` or `Container`. Returns `None` for any other message.
pub fn shell_status_in(message: &str) -> Option<u8> {
    // A remark in parentheses may follow.
    let line = message.split(" (").next()?;
    let text = line.strip_prefix("Command ").or_else(|| line.strip_prefix("Container "))?;
    let exited = (0..=255).find(|code| describe(i32::from(*code) << 8) == text);
    exited
        .or_else(|| (1..128u8).find(|signal| describe(i32::from(*signal)) == text).map(|signal| 128 + signal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_gives_the_status_of_a_shell() {
        for (status, expected) in [(0, 0), (255 << 8, 255), (9, 137), (6 | 0x80, 134), (60, 188)] {
            assert_eq!(shell_status_in(&format!("Command {}", describe(status))), Some(expected));
        }
        assert_eq!(shell_status_in("Command exited with status 2 (a hint)"), Some(2));
        assert_eq!(shell_status_in("the executor exited with status 2"), None);
    }

    #[test]
    fn a_status_is_an_exit_code_or_a_signal() {
        assert_eq!(describe(3 << 8), "exited with status 3");
        assert_eq!(describe(9), "terminated with signal Killed");
        assert_eq!(describe(6 | 0x80), "terminated with signal Aborted (core dumped)");
        assert_eq!(describe(60), "terminated with signal Unknown signal 60");
        assert_eq!((exit_code(0), exit_code(15)), (Some(0), None));
    }
}
