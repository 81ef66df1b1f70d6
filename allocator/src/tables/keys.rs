//! Typed slot indices into the tables of agents, frameworks, clients, roles and quotas.
//!
//! A slot is reused after its entry is removed, so every copy of the key must be removed too.

macro_rules! keys {
    ($($(#[$doc:meta])* $name:ident)*) => { $(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(crate) struct $name(pub(crate) usize);
    )* };
}

keys! {
    AgentKey
    FrameworkKey
    /// A framework in one of its roles.
    ClientKey
    RoleKey
    /// The account of a top-level role with a quota.
    QuotaKey
}
