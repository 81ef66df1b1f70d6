//! Accounts and their tokens.

/// A person or a program that can sign in.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AccountRecord {
    /// Whether the account administers the whole cluster.
    #[prost(bool, tag = "1")]
    pub admin: bool,
}

/// A revocable credential of an account.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TokenRecord {
    /// The account that the token authenticates.
    #[prost(string, tag = "1")]
    pub account: String,
}
