//! What tasks request of their nodes; see [`crate::driver::Permission`].

use std::collections::BTreeSet;

use super::{Constraint, Operator, Task};
use crate::driver::{Permission, Request, Settings};

impl Task {
    /// The settings that need the operator's permission.
    pub fn requests(&self) -> BTreeSet<Request> {
        let settings = Settings { config: &self.config, user: &self.user };
        self.built_in_driver().into_iter().flat_map(|driver| (driver.requests)(settings)).collect()
    }

    /// The requests that need no permission, because the task had them before they needed one.
    pub fn kept_requests(&self) -> BTreeSet<Request> {
        self.requests().into_iter().filter(|request| !self.is_bound_to(request.permission)).collect()
    }

    /// Whether it only runs on nodes that give the permission.
    pub fn is_bound_to(&self, permission: Permission) -> bool {
        self.constraints.contains(&self.constraint_for(permission))
    }

    /// Restricts it to the nodes that give the permission.
    pub fn bind_to(&mut self, permission: Permission) {
        if !self.is_bound_to(permission) {
            // First, because the last constraints may be implied ones.
            self.constraints.insert(0, self.constraint_for(permission));
        }
    }

    fn constraint_for(&self, permission: Permission) -> Constraint {
        let target = format!("${{attr.{}}}", Permission::attribute(&self.driver));
        Constraint::new(&target, Operator::SetContainsAll, permission.name())
    }
}
