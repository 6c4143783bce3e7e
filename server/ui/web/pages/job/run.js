// The page that runs a new job, starting from an example, a template or a file.
import { link, ownNamespace, param, settings } from "../../core/address.js";
import { useRead } from "../../core/read.js";
import { useRef, useState } from "../../lib/core.js";
import { Command, Empty, Page } from "../../parts/basics.js";
import { note } from "../../parts/dialog.js";
import { Submit, useJobDraft } from "./definition.js";
import webServer from "./hello_web.hcl";
import { Templates } from "./templates.js";

/** @import {Draft} from "./definition.js" */

const MAX_FILE_BYTES = 1024 * 1024;

/** @type {(driver: string, script: string, more?: string) => string} The rest of an example, from its task on. */
const shell = (driver, script, more = "") => `    task "main" {
      driver = "${driver}"

      config {
        command = "/bin/sh"
        args    = ["-c", "${script}"]${driver === "docker" ? `\n        image   = "busybox:1.36"\n        init    = true${more}` : ""}
      }

      resources {
        cpu    = 50 # MHz
        memory = 32 # MiB
      }
    }
  }
}
`;

/** @type {(driver: string) => Record<string, string>} `driver` runs the programs. */
const examples = (driver) => ({
  "Web server": webServer,
  Container: `# A web server in a container, on a port that the cluster picks.
job "hello-web" {
  group "web" {
    count = 1

    network {
      port "http" { to = 80 }
    }

    service {
      name = "hello-web"
      port = "http"
    }

${shell("docker", "echo hello > index.html; exec httpd -f -v", '\n        ports   = ["http"]')}`,
  Program: `# A program that is kept running.
job "hello" {
  group "hello" {
    count = 1

${shell(driver, "while true; do echo hello; sleep 5; done")}`,
  "Periodic job": `# A program that runs every five minutes.
job "hello-periodic" {
  type = "batch"

  periodic {
    crons            = ["*/5 * * * *"]
    prohibit_overlap = true
  }

  group "hello" {
${shell(driver, "date")}`,
  "On demand": `# A program that runs each time it is dispatched, with a value for "name".
job "hello-dispatched" {
  type = "batch"

  parameterized {
    meta_required = ["name"]
  }

  group "hello" {
${shell(driver, "echo hello $NOMAD_META_name")}`,
});

export default function Run() {
  const nodes = useRead("/nodes", { params: { per_page: 50, filter: 'Status == "ready"' } });
  const given = param("sourceString");
  const [own, setOwn] = useJobDraft(`new job ${given}`);
  const [picked, setPicked] = useState("");
  const file = useRef(/** @type {HTMLInputElement | null} */ (null));
  const has = (/** @type {string} */ driver) => nodes.data?.some((it) => it.Drivers?.[driver]?.Healthy);
  const driver = ["exec", "raw_exec", "docker"].find(has);
  const sources = examples(driver ?? "exec");
  // An example that no node can run would only fail. Without any node, all are shown.
  if (nodes.data?.length && !has("docker")) delete sources.Container;
  if (nodes.data?.length && !has("wasm")) delete sources["Web server"];
  const name = [picked, has("docker") ? "Container" : "Web server"].find((it) => it in sources) ?? "Program";
  const draft = own ?? { source: (!picked && given) || sources[name], variables: "" };

  /** @param {Draft | undefined} it */
  const setDraft = (it) => {
    const example = Object.keys(sources).find((other) => sources[other] === it?.source);
    setPicked(example ?? picked);
    setOwn(example ? undefined : it);
  };
  /** @param {{currentTarget: HTMLInputElement}} event */
  const upload = async ({ currentTarget: target }) => {
    const chosen = target.files?.[0];
    if (chosen && chosen.size > MAX_FILE_BYTES) note(`${chosen.name} is larger than 1 MiB`);
    else if (chosen) setDraft({ ...draft, source: await chosen.text() });
    target.value = "";
  };
  const tools = (
    <>
      <span class="muted">Start from</span>
      {Object.entries(sources).map(([it, source]) => (
        <button
          type="button"
          class="button"
          aria-pressed={draft.source === source}
          onClick={() => setDraft({ source, variables: "" })}
        >
          {it}
        </button>
      ))}
      <button type="button" class="button" onClick={() => file.current?.click()}>
        Upload a file
      </button>
      <input type="file" hidden ref={file} onChange={upload} />
      <Templates
        source={draft.source}
        namespace={ownNamespace()}
        onPick={(/** @type {string} */ source) => setDraft({ source, variables: "" })}
      />
    </>
  );
  return (
    <Page title="Run a job" crumbs={[["Jobs", link(["jobs"])]]} note="HCL or JSON. The plan shows what would happen.">
      {settings.readOnly ? (
        <Empty title="This UI is read-only">
          <Command text="orch job run FILE" />
        </Empty>
      ) : (
        (nodes.data || nodes.error) && <Submit draft={draft} setDraft={setDraft} tools={tools} />
      )}
    </Page>
  );
}
