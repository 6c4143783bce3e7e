//! Whose requests a cluster serves.

/// The state of a cluster's access control. A later one is stricter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessMode {
    /// Every caller has all rights, and every machine may join.
    Open,
    /// Only the owner's token has rights. Inside the cluster, tasks and sources have the rights of an open one.
    #[default]
    Private,
    /// Policies divide the rights among tokens and tasks.
    Secured,
}

impl AccessMode {
    /// The word for users.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Private => "private",
            Self::Secured => "secured",
        }
    }

    /// The mode that servers announce to clients with these two flags. Clients of 0.4.0 know only the first.
    pub const fn from_flags(requires_tokens: bool, is_private: bool) -> Self {
        match (requires_tokens, is_private) {
            (false, _) => Self::Open,
            (true, true) => Self::Private,
            (true, false) => Self::Secured,
        }
    }

    /// The flags for [`Self::from_flags`].
    pub const fn flags(self) -> (bool, bool) {
        (!matches!(self, Self::Open), matches!(self, Self::Private))
    }
}
