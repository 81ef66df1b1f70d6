//! Recognizes the errors with which a master rejects a framework's identity.

/// Why a master rejected a framework's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthFailure {
    /// The principal is unknown, or the secret is wrong.
    InvalidCredentials,
    /// The master requires authentication, and the driver has no account.
    NotAuthenticated,
}

impl AuthFailure {
    /// Classifies the message of [`Scheduler::error`](crate::Scheduler::error).
    /// Apache's `FrameworkErrorMessage` has no code, so its fixed text
    /// (`Master::validateFrameworkAuthentication` in `src/master/master.cpp`) is recognized here, and nowhere else.
    pub fn from_message(message: &str) -> Option<AuthFailure> {
        if message == mesos_auth::cram_md5::AuthenticationError::Wrong.to_string() {
            return Some(AuthFailure::InvalidCredentials);
        }
        message.contains("is not authenticated").then_some(AuthFailure::NotAuthenticated)
    }
}
