//! The control socket, on which a launcher tells its supervisor how far it has come. It is the launcher's stdin.
//!
//! The supervisor sends a line break to start the launcher. The launcher answers with a line break once it has executed the
//! program, and with another once it has reaped it. If it fails, it sends its error instead.

use std::os::fd::AsFd;

use rustix::net::{RecvFlags, SendFlags, recv, send};
use serde::{Deserialize, Serialize};

/// A failure of the launcher or supervisor, reported in place of the exit status of the program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The container could not be set up.
    Setup(String),
    /// The program could not be executed.
    Exec(String),
    /// The launcher itself was killed.
    Killed,
}

impl Failure {
    /// Tells the supervisor. Only about 1,000 bytes of the message arrive.
    pub fn send(&self, control: impl AsFd) {
        match self {
            Failure::Setup(why) => write(control, format!("S{why}")),
            Failure::Exec(why) => write(control, format!("E{why}")),
            Failure::Killed => {}
        }
    }
}

/// Tells the supervisor that the program runs, or the second time that it has exited. The supervisor holds back the
/// container's signals until the first time.
pub fn confirm(control: impl AsFd) {
    write(control, "\n");
}

/// Lets a launcher continue.
pub(crate) fn start(control: impl AsFd) {
    write(control, "\n");
}

/// If the other side has exited, that is noticed in other ways.
fn write(control: impl AsFd, text: impl AsRef<[u8]>) {
    let _ = send(control, text.as_ref(), SendFlags::NOSIGNAL | SendFlags::DONTWAIT);
}

/// What a launcher has sent so far.
pub(crate) enum Progress {
    SettingUp,
    Executed,
    Reaped,
    Failed(Failure),
}

impl Progress {
    /// Leaves the bytes in the socket, so that an upgraded supervisor finds them too.
    pub(crate) fn of(control: impl AsFd) -> Progress {
        let mut text = [0; 1024];
        let length = match recv(control, &mut text, RecvFlags::DONTWAIT | RecvFlags::PEEK) {
            Err(rustix::io::Errno::AGAIN) => return Progress::SettingUp,
            received => received.map_or(0, |(length, _)| length),
        };
        let message = |bytes| String::from_utf8_lossy(bytes).into_owned();
        match &text[..length] {
            [] => Progress::Failed(Failure::Killed),
            [b'\n'] => Progress::Executed,
            [b'\n', ..] => Progress::Reaped,
            [b'E', why @ ..] => Progress::Failed(Failure::Exec(message(why))),
            [_, why @ ..] => Progress::Failed(Failure::Setup(message(why))),
        }
    }
}
