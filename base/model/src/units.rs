//! Quantities with the unit in their type. Arithmetic on them never wraps.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A count as a float, for rates and shares.
#[expect(clippy::cast_precision_loss, reason = "counts and durations are far below 2^53")]
pub const fn float(number: u64) -> f64 {
    number as f64
}

macro_rules! unit {
    ($(#[$doc:meta])* $name:ident($inner:ty), $suffix:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl $name {
            pub const ZERO: Self = Self(0);

            /// The sum; `None` on overflow.
            pub const fn checked_add(self, other: Self) -> Option<Self> {
                match self.0.checked_add(other.0) {
                    Some(sum) => Some(Self(sum)),
                    None => None,
                }
            }

            #[must_use]
            pub const fn saturating_add(self, other: Self) -> Self {
                Self(self.0.saturating_add(other.0))
            }

            #[must_use]
            pub const fn saturating_sub(self, other: Self) -> Self {
                Self(self.0.saturating_sub(other.0))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!("{} ", $suffix), self.0)
            }
        }
    };
}

unit!(
    /// CPU capacity in MHz, summed over cores.
    Mhz(u32), "MHz"
);
unit!(
    /// Memory or disk in MiB.
    MebiBytes(u64), "MiB"
);

/// Resources that an allocation uses or a node provides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Usage {
    pub cpu: Mhz,
    /// Reserved memory, not the limit with oversubscription.
    pub memory: MebiBytes,
    /// Disk space of the allocation directory.
    pub disk: MebiBytes,
}

impl Usage {
    #[must_use]
    pub const fn saturating_add(self, other: Self) -> Self {
        Self {
            cpu: self.cpu.saturating_add(other.cpu),
            memory: self.memory.saturating_add(other.memory),
            disk: self.disk.saturating_add(other.disk),
        }
    }

    #[must_use]
    pub const fn saturating_sub(self, other: Self) -> Self {
        Self {
            cpu: self.cpu.saturating_sub(other.cpu),
            memory: self.memory.saturating_sub(other.memory),
            disk: self.disk.saturating_sub(other.disk),
        }
    }

    /// The smaller amount of each resource.
    #[must_use]
    pub fn least(self, other: Self) -> Self {
        Self { cpu: self.cpu.min(other.cpu), memory: self.memory.min(other.memory), disk: self.disk.min(other.disk) }
    }

    /// Whether `capacity` is sufficient for each resource.
    pub const fn fits_in(self, capacity: Self) -> bool {
        self.cpu.0 <= capacity.cpu.0 && self.memory.0 <= capacity.memory.0 && self.disk.0 <= capacity.disk.0
    }
}

/// The size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    pub rows: u16,
    pub columns: u16,
}
