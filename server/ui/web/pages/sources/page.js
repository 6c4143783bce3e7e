// A source: its commit, how each job stands to git, and the differences.
import { link, splitNamespace } from "../../core/address.js";
import { get, path, put } from "../../core/api.js";
import { duration } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { Action, Empty, Facts, loaded, Notice, Page, Section } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";
import { noteOutcome } from "../../parts/outcome.js";
import {
  AppError,
  AppWarnings,
  DataLosses,
  JOB_COLUMNS,
  JobsOfApp,
  keyOfJob,
  keyOfService,
  ServicesOfApp,
} from "../apps/details.js";
import { appLink } from "../apps/parts.js";
import { PlanView } from "../job/diff.js";
import { Commit, EVERY_MS, sourceLink, WATCHED } from "./parts.js";

/** @import {Fact} from "../../parts/basics.js" */
/** @import {Link} from "../../parts/basics.js" */
/** @import {GitSource, SourceDiff, SourceJob} from "../../core/api_types.js" */

const MAX_NAMED = 10;

/** @type {(source: GitSource, verb: "sync" | "pause" | "resume", params?: {confirm: boolean}) => Promise<unknown>} */
const send = ({ Name, Namespace }, verb, params) =>
  put(path(`/gitops/source/{name}/${verb}`, Name), undefined, { ...params, namespace: Namespace });

/** @type {(jobs: {ID: string}[]) => string} */
const named = (jobs) =>
  jobs
    .slice(0, MAX_NAMED)
    .map((it) => it.ID)
    .join(", ") + (jobs.length > MAX_NAMED ? ` and ${jobs.length - MAX_NAMED} more` : "");

/** @param {GitSource} source */
const noteSync = ({ Name, Namespace }) =>
  noteOutcome(async () => {
    const { Pending, Status } = await get(path("/gitops/source/{name}", Name), { namespace: Namespace });
    return { text: Pending ? `${Name} is still being fetched` : `${Name}: ${Status}`, isSettled: !Pending };
  });

/** @param {GitSource} source */
function sync(source) {
  const [drifted = [], failed = [], orphaned = []] = ["drifted", "failed", "orphaned"].map((status) =>
    source.Jobs.filter((it) => it.Status === status),
  );
  const driftedServices = source.Services.filter((it) => it.Status === "drifted").map((it) => ({ ID: it.Name }));
  const waitsForData = source.DataLosses.length > 0;
  // The API has one confirmation for both, so one box names all that it allows.
  const confirmed = [];
  if (waitsForData) confirmed.push("Start these tasks anyway, which deletes nothing");
  if (source.Settings.Prune && orphaned.length > 0)
    confirmed.push(`Stop all jobs whose files are gone: ${named(orphaned)}`);
  ask({
    title: `Sync ${source.Name}?`,
    body: (
      <>
        <p>This fetches the newest commit, and applies it.</p>
        {drifted.length > 0 && <p>It undoes the changes by hand to {named(drifted)}.</p>}
        {driftedServices.length > 0 && <p>It undoes the changes by hand to the services {named(driftedServices)}.</p>}
        {failed.length > 0 && <p>It tries {named(failed)} again.</p>}
        {waitsForData && <DataLosses losses={source.DataLosses} />}
        {confirmed.length > 0 && (
          <label class="choice">
            <input type="checkbox" name="confirm" />
            {confirmed.join(". ")}
          </label>
        )}
      </>
    ),
    action: "Sync",
    run: (form) => send(source, "sync", { confirm: form.has("confirm") }).then(() => noteSync(source)),
  });
}

/** @param {GitSource} source */
const pause = (source) =>
  ask({
    title: `Pause ${source.Name}?`,
    body: <p>Its jobs go on running. No commit is applied and no change is undone until you resume it.</p>,
    action: "Pause",
    run: () => send(source, "pause").then(() => `${source.Name} is paused`),
  });

/** @param {GitSource} source */
const resume = (source) =>
  ask({
    title: `Resume ${source.Name}?`,
    body: (
      <>
        <p>This applies the newest commit{source.Settings.Heal && ", and undoes all changes by hand"}.</p>
        <Differences source={source} />
      </>
    ),
    action: "Resume",
    run: () => send(source, "resume").then(() => `${source.Name} follows git again`),
  });

/** @type {import("../../parts/list.js").Column<SourceJob>} */
const COMMIT_COLUMN = { title: "Commit", kind: "minor", cell: (it) => <Commit id={it.Commit} /> };
const COLUMNS = [...JOB_COLUMNS.slice(0, -1), COMMIT_COLUMN, ...JOB_COLUMNS.slice(-1)];

/** @param {{source: GitSource}} props */
function Jobs({ source: { Jobs, Services, Settings, AppliedCommit, Warnings } }) {
  const options = [Settings.Prune && "prune", Settings.Heal && "heal", Settings.Adopt && "adopt"];
  /** @type {Fact[]} */
  const facts = [
    ["Commit", <Commit id={AppliedCommit} />],
    ["Ref", Settings.Ref],
    ["Folder", `/${Settings.Path}`],
    ["Interval", duration(Number(Settings.Interval) / 1e6)],
    ["Options", options.filter(Boolean).join(", ")],
    ["Policies", Settings.Policies.join(", ")],
  ];
  return (
    <>
      <Facts facts={facts} />
      {Jobs.length > 0 && <JobsOfApp jobs={Jobs} columns={COLUMNS} />}
      <ServicesOfApp services={Services} />
      <AppWarnings warnings={Warnings} />
    </>
  );
}

/** @param {{source: GitSource}} props */
function Differences({ source }) {
  // The applied commit is the newest only while the source follows git.
  const isBehind = source.Status === "paused" || !!source.Error;
  const route = path("/gitops/source/{name}/diff", source.Name);
  const watch = ["GitOps", "Job", "Intention"];
  const params = { namespace: source.Namespace };
  const newest = useRead(isBehind ? route : null, { params: { ...params, ref: source.Settings.Ref || "HEAD" }, watch });
  const showsNewest = isBehind && !newest.error;
  const applied = useRead(showsNewest ? null : route, { params, watch });
  return (
    <>
      {newest.error && (
        <Notice tone="warn" title="The newest commit cannot be compared">
          <p>{newest.error.message}</p>
        </Notice>
      )}
      {loaded(showsNewest ? newest : applied, "the differences", (diff) => (
        <CommitDiff diff={diff} role={showsNewest ? "newest" : "applied"} />
      ))}
    </>
  );
}

/** @param {{diff: SourceDiff, role: "newest" | "applied"}} props */
function CommitDiff({ diff: { Commit: id, Jobs, Services }, role }) {
  const commit = `the ${role} commit, ${id.slice(0, 12)}`;
  if (!Jobs.length && !Services.length) return <Empty title={`The cluster is as in ${commit}`} />;
  const services = Services.map((it) => (
    <Section
      key={`service ${keyOfService(it)}`}
      title={`Service ${it.Name}`}
      aside={<span class="muted">{it.File}</span>}
    >
      <div class="stack">
        {it.Notes.map((text) => (
          <Notice tone="warn" title={text} />
        ))}
      </div>
    </Section>
  ));
  const jobs = Jobs.map((it) => (
    <Section key={keyOfJob(it)} title={it.ID} aside={<span class="muted">{it.File}</span>}>
      <div class="stack">
        {it.Notes.map((text) => (
          <Notice tone="warn" title={text} />
        ))}
        {it.Plan && <PlanView plan={it.Plan} />}
      </div>
    </Section>
  ));
  return [<p class="muted">Compared with {commit}.</p>, ...jobs, ...services];
}

/** @param {{source: GitSource}} props */
const Problem = ({ source: { Error, DataLosses: losses, Commit: newest, AppliedCommit } }) => (
  <AppError
    error={Error}
    losses={losses}
    title={newest === AppliedCommit ? "The source cannot go on" : `The commit ${newest.slice(0, 12)} is not applied`}
  />
);

/** @param {{source: string, tab: string}} props */
export default function SourcePage({ source: name, tab }) {
  const key = splitNamespace(name);
  const read = useRead(path("/gitops/source/{name}", key.ID), {
    params: { namespace: key.Namespace },
    watch: WATCHED,
    every: EVERY_MS,
  });
  const source = read.data;
  /** @type {Link[]} */
  const crumbs = [["Sources", link(["sources"])]];
  if (!source)
    return (
      <Page title={key.ID} crumbs={crumbs}>
        {loaded(read, "the source", () => null)}
      </Page>
    );

  const actions =
    source.Status === "paused" ? (
      <Action kind="primary" onClick={() => resume(source)}>
        Resume
      </Action>
    ) : (
      <>
        <Action onClick={() => pause(source)}>Pause</Action>
        <Action kind="primary" onClick={() => sync(source)}>
          Sync
        </Action>
      </>
    );
  /** @type {Link[]} */
  const tabs = [
    ["Jobs", sourceLink(source)],
    ["Differences", sourceLink(source, "diff")],
  ];
  const Shown = tab === "diff" ? Differences : Jobs;
  const application = <a href={appLink({ ...source, Kind: "git" })}>revisions and data</a>;
  return (
    <Page
      title={source.Name}
      state={source.Status}
      crumbs={crumbs}
      actions={actions}
      tabs={tabs}
      note={
        <>
          source in {source.Namespace} · {source.Settings.URL} · {application}
        </>
      }
    >
      {source.Error && <Problem source={source} />}
      <Shown source={source} />
    </Page>
  );
}
