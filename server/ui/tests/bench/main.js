// Prints the figures of the web UI. `tests/benches/ui.rs` starts the cluster and sets these variables:
//
// ORCH_ADDR, ORCH_PID  A server with the jobs `job-0` to `job-49`, of 200 allocations each, and its process ID.
// ORCH_BIN, PEER_IP    The binary, and a free address for further agents.
// ORCH_PEERS           Optional: a directory with `nomad`.
// UI_LOAD_SECONDS      Optional: how long the pages follow 2,000 changes a second.
//
// Each of these files also runs alone. The last two change the cluster.
import "./sizes.js";
import "./first_view.js";
import "./pages.js";
import "./idle_browsers.js";
import "./agent_memory.js";
import "./change.js";
import "./load.js";
