//! What a driver's own code may ask of the agent on behalf of a task, and how it recognises the agent's requests.

/// The socket in the task's secrets directory.
pub const SOCKET_NAME: &str = "api.sock";

/// For Wasm tasks: answers with the items of the variables of the task's job, group and task, as one JSON object.
pub const VARIABLES_PATH: &str = "/v1/orch/task/variables";

/// For Wasm tasks: takes a [`KeyOperation`](orch_model::kv::KeyOperation), and answers with a
/// [`KeyAnswer`](orch_model::kv::KeyAnswer).
pub const KEYS_PATH: &str = "/v1/orch/task/keys";

/// The `User-Agent` of health checks.
pub const CHECK_USER_AGENT: &str = "orch health check";
