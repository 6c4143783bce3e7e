// No figure: the checks and screenshots of `inspect`, for pages whose size grows with the cluster.
import { browse, inspect } from "../harness.js";
import { open } from "./shared.js";

browse("pages with 10,000 allocations", async (page) => {
  for (const path of [
    "topology",
    "applications",
    "jobs",
    "jobs/job-1@default",
    "jobs/job-1@default/allocations",
    "clients",
    "evaluations",
  ]) {
    await open(page, path);
    await inspect(page, `large-${path.replace(/\W+/g, "-")}`);
  }
});
