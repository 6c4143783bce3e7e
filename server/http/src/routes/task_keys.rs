//! The keys that a running task reads and writes. Its node asks for it, and the task's own rights apply.

use orch_acl::{Acl, VariableCapability, Workload};
use orch_model::kv::{self, KeyAnswer, KeyOperation, StoredValue};
use orch_model::variable::{self, Items};
use orch_model::{AllocId, Namespace, StateIndex};
use orch_state::commands::VariableChange;

use crate::Response;
use crate::call::Call;
use crate::control::{Consistency, View};
use crate::error::Error;
use crate::forward::{Answerer, to_keyring};
use crate::protocol::ids;
use crate::route::{Access, Route, text};
use crate::routes::variables::{opened_items, sealed, write};
use crate::routes::workload::{permitted_alloc, workload_of};

/// Keys of a namespace, and their bytes, up to which its tasks may add to them. Each server holds all in its memory.
const MAX_KEYS: usize = 10_000;
const MAX_BYTES: usize = 64 << 20;
/// Attempts at a change while others change the same key.
const MAX_ATTEMPTS: usize = 200;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::put(
            "/v1/internal/allocation/{alloc_id}/keys",
            Access::NodeSecret,
            "Read, write or list keys for a task of an allocation",
            operate,
        )
        .params(&[text("node_id", "The node that asks"), text("task", "Name of the task")])
        .takes::<KeyOperation>()
        .answers::<KeyAnswer>(),
    ]
}

async fn operate(call: Call, id: String) -> Result<Response, Error> {
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let id: AllocId = ids::parse(&id, "alloc not found")?;
    let mut view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let alloc = permitted_alloc(&call, &view, id)?;
    let workload = workload_of(&alloc, call.params.get("task"))?;
    let acl = call.agent.is_secured().then(|| call.callers.acl_of_task(&view, &workload)).transpose()?;
    let operation: KeyOperation = call.json().await?;
    let keys = TaskKeys { call: &call, namespace: &alloc.job.namespace, workload, acl };
    for _ in 0..MAX_ATTEMPTS {
        let (path, change, answer) = match keys.plan(&view, &operation)? {
            Step::Answer(answer) => return call.answer(&answer),
            Step::Change { path, change, answer } => (path, change, answer),
        };
        if write(&call, keys.namespace, &path, change).await?.is_some() {
            return call.answer(&answer);
        }
        view = call.agent.control()?.view(Consistency::Linearizable).await?;
    }
    call.answer(&KeyAnswer::Refused("others change the key all the time".to_owned()))
}

/// What an operation comes to.
enum Step {
    Answer(KeyAnswer),
    /// The `answer` holds once the `change` is committed.
    Change {
        path: String,
        change: VariableChange,
        answer: KeyAnswer,
    },
}

fn refused(reason: impl Into<String>) -> Result<Step, Error> {
    Ok(Step::Answer(KeyAnswer::Refused(reason.into())))
}

/// The keys of a namespace, as one of its tasks sees them.
struct TaskKeys<'a> {
    call: &'a Call,
    namespace: &'a Namespace,
    workload: Workload,
    /// `None` without access control.
    acl: Option<Acl>,
}

impl TaskKeys<'_> {
    fn plan(&self, view: &View, operation: &KeyOperation) -> Result<Step, Error> {
        let (key, needed): (_, &[_]) = match operation {
            KeyOperation::List { folder } => return self.list(view, folder),
            KeyOperation::Get { key } => (key, &[]),
            KeyOperation::Set { key, .. } | KeyOperation::Increment { key, .. } => (key, &[VariableCapability::Write]),
            KeyOperation::Delete { key } => (key, &[VariableCapability::Destroy]),
        };
        let path = kv::path_of(key);
        if key.is_empty() || key.starts_with('/') || variable::check_path(&path).is_err() {
            let longest = variable::MAX_PATH - kv::path_of("").len();
            return refused(format!(
                "a key with its folder must not begin with a slash, and has at most {longest} characters; each byte other \
                 than an ASCII letter, a digit, -, _ and / counts as three"
            ));
        }
        if self.is_hidden(&path) || !needed.iter().all(|capability| self.allows(&path, *capability)) {
            return Ok(Step::Answer(self.denial(&path)));
        }
        let stored = view.variable(self.namespace, &path);
        let value = self.read(view, &path)?.and_then(StoredValue::of);
        let is_read = matches!(operation, KeyOperation::Get { .. });
        if !is_read && stored.is_some_and(|stored| value.is_none() || stored.lock.is_some()) {
            return refused(format!("the variable {path} is locked, or is no key"));
        }
        match operation {
            KeyOperation::Get { .. } | KeyOperation::List { .. } => Ok(Step::Answer(KeyAnswer::Value(value))),
            KeyOperation::Set { value, .. } => self.put(view, path, value.clone(), None, KeyAnswer::Done),
            KeyOperation::Delete { .. } if stored.is_none() => Ok(Step::Answer(KeyAnswer::Done)),
            KeyOperation::Delete { .. } => {
                let change = VariableChange::Delete { check_index: None, lock: None };
                Ok(Step::Change { path, change, answer: KeyAnswer::Done })
            }
            KeyOperation::Increment { delta, .. } => {
                let before = value.map_or(Some(0), |value| value.text.trim().parse::<u64>().ok());
                let Some(sum) = before.and_then(|before| before.checked_add(*delta)) else {
                    return refused("the value is not a decimal number, or the sum exceeds 64 bits");
                };
                let read_at = stored.map_or(StateIndex(0), |stored| stored.modify_index);
                let value = StoredValue { text: sum.to_string(), is_base64: false };
                self.put(view, path, value, Some(read_at), KeyAnswer::Number(sum))
            }
        }
    }

    fn list(&self, view: &View, folder: &str) -> Result<Step, Error> {
        let prefix = kv::path_of(folder);
        let mut keys = Vec::new();
        for variable in view.variables_below(self.namespace, &prefix) {
            if !self.is_hidden(&variable.path) && self.read(view, &variable.path)?.is_some() {
                keys.extend(kv::key_of(&variable.path));
            }
        }
        Ok(Step::Answer(KeyAnswer::Keys(keys)))
    }

    fn put(
        &self,
        view: &View,
        path: String,
        value: StoredValue,
        check_index: Option<StateIndex>,
        answer: KeyAnswer,
    ) -> Result<Step, Error> {
        let items = value.into_items();
        if let Err(reason) = variable::check_items(&items) {
            return refused(reason);
        }
        let items = sealed(&**self.call.agent.control()?, self.namespace, &path, &items)?;
        let before = view.variable(self.namespace, &path).map_or(0, |stored| stored.items.bytes.len());
        if items.bytes.len() > before {
            let root = kv::path_of("");
            let others = view.variables_below(self.namespace, &root).filter(|other| other.path != path);
            let (count, bytes) = others.fold((0, 0), |(count, bytes), key| (count + 1, bytes + key.items.bytes.len()));
            if (before == 0 && count >= MAX_KEYS) || bytes + items.bytes.len() > MAX_BYTES {
                let mib = MAX_BYTES >> 20;
                return refused(format!("tasks may fill a namespace with at most {MAX_KEYS} keys and {mib} MiB"));
            }
        }
        let change = VariableChange::Put { items, check_index, lock: None, same_since: None, readers: None };
        Ok(Step::Change { path, change, answer })
    }

    /// The items of a key. Another variable below `kv/` may be a secret.
    fn read(&self, view: &View, path: &str) -> Result<Option<Items>, Error> {
        let Some(stored) = view.variable(self.namespace, path) else { return Ok(None) };
        let items = opened_items(&**self.call.agent.control()?, self.namespace, path, &stored.items)?;
        Ok(Some(items).filter(kv::is_key))
    }

    fn is_hidden(&self, path: &str) -> bool {
        self.acl.as_ref().is_some_and(|acl| acl.denies_variable(self.namespace.as_str(), path))
    }

    fn allows(&self, path: &str, capability: VariableCapability) -> bool {
        self.acl.as_ref().is_none_or(|acl| acl.allows_variable(self.namespace.as_str(), path, capability))
    }

    fn denial(&self, path: &str) -> KeyAnswer {
        KeyAnswer::Denied(format!(
            "access to the variable {path} is denied: job {:?} needs a policy with `write` and `destroy` for it, and \
             without `deny`; see `orch acl policy apply -job`",
            self.workload.job_id
        ))
    }
}
