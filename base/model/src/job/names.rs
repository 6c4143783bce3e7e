//! Names from a job that end up in paths and files of a node.
//!
//! Servers check them at admission. Nodes check them again: after interpolation, and for jobs that older servers have
//! admitted.

/// Maximum length of the ID or name of a job and of the name of a group, in bytes. They are parts of URLs.
pub const MAX_JOB_NAME: usize = 1024;

/// Maximum length of a task's name, in bytes. With an allocation ID or a suffix, it must still be a file name.
pub const MAX_TASK_NAME: usize = 200;

/// Checks that a task's name is one plain part of a path: it names a directory in that of the allocation.
///
/// # Errors
/// Why it cannot be that name.
pub fn check_task_name(name: &str) -> Result<(), &'static str> {
    match name {
        "" => Err("a task needs a name"),
        "alloc" => Err("`alloc` is reserved for the directory shared by the tasks"),
        "." | ".." => Err("a task's name is that of its directory, so it cannot be `.` or `..`"),
        _ if name.contains(['/', '\\', '\0']) => Err("a task's name must not contain slashes or NUL"),
        _ => Ok(()),
    }
}
