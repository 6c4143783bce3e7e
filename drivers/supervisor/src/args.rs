use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::time::Duration;

use orch_host::limits::OriginalLimits;

use crate::scratch::ScratchDir;
use crate::spec::Lifetime;

/// The command line of a supervisor, written by the agent that starts it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SupervisorArgs {
    pub socket: PathBuf,
    pub node_mark: String,
    pub cgroup_parent: String,
    pub lifetime: Lifetime,
    /// The resource limits of tasks.
    pub limits: OriginalLimits,
    /// The descriptor of a memory file with the state of the previous program, if this program replaces it.
    pub(crate) resume: Option<i32>,
}

/// The command line was not written by an agent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArgsError {
    #[error("the supervisor is started by the agent and takes no argument \"{0}\"")]
    Unknown(String),
    #[error("the supervisor's argument {0} has no valid value")]
    Value(&'static str),
    #[error("the supervisor is started by the agent: its argument {0} is missing")]
    Missing(&'static str),
}

const SOCKET: &str = "--socket";
const MARK: &str = "--mark";
const PARENT: &str = "--cgroup-parent";
const LIMITS: &str = "--limits";
const GRACE: &str = "--stop-with-agent-ms";
const REMOVE: &str = "--remove-dir";
const VOLUMES: &str = "--volumes-dir";
pub(crate) const RESUME: &str = "--resume-fd";
const FLAGS: [&str; 8] = [SOCKET, MARK, PARENT, LIMITS, GRACE, REMOVE, VOLUMES, RESUME];

impl SupervisorArgs {
    /// Parses the arguments after the one that selects this mode.
    pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Self, ArgsError> {
        let mut values: [Option<OsString>; FLAGS.len()] = Default::default();
        let mut args = args.into_iter();
        while let Some(flag) = args.next() {
            let known = FLAGS.iter().zip(&mut values).find(|(name, _)| OsStr::new(name) == flag);
            let (name, value) = known.ok_or_else(|| ArgsError::Unknown(flag.to_string_lossy().into_owned()))?;
            *value = Some(args.next().ok_or(ArgsError::Value(name))?);
        }
        let [socket, mark, parent, limits, grace, remove, volumes, resume] = values;
        let lifetime = match grace {
            None => Lifetime::Outlives,
            Some(grace) => Lifetime::StopsWithAgent {
                grace: Duration::from_millis(text(grace, GRACE)?.parse().map_err(|_| ArgsError::Value(GRACE))?),
                remove_dir: remove.map(|path| ScratchDir { path: path.into(), volumes: volumes.map(PathBuf::from) }),
            },
        };
        Ok(Self {
            socket: socket.ok_or(ArgsError::Missing(SOCKET))?.into(),
            node_mark: text(mark.ok_or(ArgsError::Missing(MARK))?, MARK)?,
            cgroup_parent: text(parent.ok_or(ArgsError::Missing(PARENT))?, PARENT)?,
            lifetime,
            limits: match limits {
                Some(limits) => text(limits, LIMITS)?.parse().map_err(|_| ArgsError::Value(LIMITS))?,
                None => OriginalLimits::capture(),
            },
            resume: resume.map(|fd| text(fd, RESUME)?.parse().map_err(|_| ArgsError::Value(RESUME))).transpose()?,
        })
    }

    /// The command line that [`Self::parse`] reads.
    pub(crate) fn to_args(&self) -> Vec<OsString> {
        let mut args: Vec<OsString> = vec![
            SOCKET.into(),
            self.socket.clone().into(),
            MARK.into(),
            self.node_mark.clone().into(),
            PARENT.into(),
            self.cgroup_parent.clone().into(),
            LIMITS.into(),
            self.limits.to_string().into(),
        ];
        if let Lifetime::StopsWithAgent { grace, remove_dir } = &self.lifetime {
            args.extend([GRACE.into(), grace.as_millis().to_string().into()]);
            if let Some(ScratchDir { path, volumes }) = remove_dir {
                args.extend([REMOVE.into(), path.clone().into()]);
                if let Some(volumes) = volumes {
                    args.extend([VOLUMES.into(), volumes.clone().into()]);
                }
            }
        }
        if let Some(fd) = self.resume {
            args.extend([RESUME.into(), fd.to_string().into()]);
        }
        args
    }

    /// Encodes the arguments as one message, for process 1 of a container: they are separated by zero bytes.
    pub(crate) fn to_message(&self) -> Vec<u8> {
        let args = self.to_args();
        let texts: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
        texts.join(&0)
    }

    /// Reads what [`Self::to_message`] made.
    pub(crate) fn from_message(message: &[u8]) -> Result<Self, ArgsError> {
        Self::parse(message.split(|byte| *byte == 0).map(|arg| OsString::from_vec(arg.to_vec())))
    }
}

fn text(value: OsString, name: &'static str) -> Result<String, ArgsError> {
    value.into_string().map_err(|_| ArgsError::Value(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_line_is_parsed_from_its_own_format() {
        let scratch = ScratchDir { path: "/tmp/a b".into(), volumes: Some("/tmp/a b/volumes".into()) };
        let stops = Lifetime::StopsWithAgent { grace: Duration::from_secs(5), remove_dir: Some(scratch) };
        for (lifetime, resume) in [(Lifetime::Outlives, None), (stops, Some(9))] {
            let args = SupervisorArgs {
                socket: "/run/s.sock".into(),
                node_mark: "0011aabb".into(),
                cgroup_parent: "orch".into(),
                lifetime,
                limits: OriginalLimits::capture(),
                resume,
            };
            assert_eq!(SupervisorArgs::from_message(&args.to_message()), Ok(args.clone()));
            assert_eq!(SupervisorArgs::parse(args.to_args()), Ok(args));
        }
        assert_eq!(SupervisorArgs::parse([]), Err(ArgsError::Missing(SOCKET)));
        assert_eq!(SupervisorArgs::parse(["-v".into()]), Err(ArgsError::Unknown("-v".into())));
        assert_eq!(SupervisorArgs::parse([SOCKET.into()]), Err(ArgsError::Value(SOCKET)));
    }
}
