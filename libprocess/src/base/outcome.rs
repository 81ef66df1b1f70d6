//! The errors that handlers pass on with `?`.

/// Any error. `?` converts other errors to it, and `"text".into()` makes one.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// What a handler returns if it can fail. The asker of a request gets the error as
/// [`ReplyFailed`](crate::FutureError::ReplyFailed). If nobody has asked, the process [fails](crate::Context::fail).
pub type HandlerResult<T = ()> = Result<T, HandlerError>;

/// What an async handler returns: a `T`, or a [`HandlerResult`] of it.
#[diagnostic::on_unimplemented(
    message = "this handler returns `{Self}`, but must return `{T}` or `libprocess::HandlerResult<{T}>`",
    note = "to reply with the value, declare `#[message(reply = …)]` on the message, and use `#[handler]` or `install_ask_async`"
)]
pub trait IntoResult<T> {
    #[doc(hidden)]
    fn into_result(self) -> HandlerResult<T>;
}

impl<T> IntoResult<T> for T {
    fn into_result(self) -> HandlerResult<T> {
        Ok(self)
    }
}

impl<T> IntoResult<T> for HandlerResult<T> {
    fn into_result(self) -> HandlerResult<T> {
        self
    }
}

/// Returns the text of an error, followed by those of its causes.
pub(crate) fn with_causes(error: &HandlerError) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
