// The versions of a job, and the differences between any two.
import { jobLink, param, queryOf, setParams } from "../../core/address.js";
import { short } from "../../core/format.js";
import { useEffect, useState } from "../../lib/core.js";
import { Action, Failure, loaded, Notice, Section, Sentence, State, Time } from "../../parts/basics.js";
import { Table } from "../../parts/list.js";
import { revert, tag, untag } from "./actions.js";
import { planJob, useChanges, useJob } from "./api.js";
import { Comparison, effectOf, JobChanges } from "./diff.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Job, JobChange} from "../../core/api_types.js" */

/** @type {(word: string | false) => Children} */
const label = (word) =>
  word && (
    <>
      {" "}
      <span class="tag">{word}</span>
    </>
  );

/** @param {{version: Job, change?: JobChange}} props Shows the effect of a revert to this version. */
function Effect({ version, change }) {
  const [effect, setEffect] = useState(/** @type {Children} */ (null));
  const failed = (/** @type {unknown} */ error) => <Failure error={error} />;
  useEffect(
    () =>
      void planJob(version, version)
        .then(
          (plan) => (
            <>
              <p>{effectOf(plan)}</p>
              {plan.Diff && <JobChanges diff={plan.Diff} />}
            </>
          ),
          failed,
        )
        .then(setEffect),
    [],
  );
  return (
    <>
      {change?.Failure && (
        <Notice tone="bad" title="This version has failed before">
          <p>
            <Sentence text={change.Failure} />
          </p>
        </Notice>
      )}
      {effect}
    </>
  );
}

/** @param {{job: Job}} props */
export default function VersionsTab({ job }) {
  const read = useJob(job, "/versions", "Job");
  const changes = useChanges(job);
  const changeOf = (/** @type {Job} */ version) => changes?.find((it) => it.Version === version.Version);
  return loaded(read, "the versions", ({ Versions, Submitters }) => {
    /** @param {Job} version */
    const submitter = ({ Version }) => {
      const it = Submitters?.[Version];
      return (
        it && (
          <>
            {" "}
            <span class="muted">by</span>{" "}
            <span title={it.AccessorID}>{it.Name || `token ${short(it.AccessorID)}`}</span>
          </>
        )
      );
    };
    const numbers = Versions.map((it) => it.Version);
    /** @type {(name: string) => number | undefined} */
    const named = (name) => numbers.find((it) => String(it) === param(name));
    const to = named("version") ?? job.Version;
    const from = named("diffVersion") ?? numbers.find((it) => it < to) ?? to;
    /** @type {import("../../parts/list.js").Column<Job>[]} */
    const columns = [
      {
        title: "Version",
        cell: (it) => (
          <>
            <a href={jobLink(job, "versions") + queryOf({ version: it.Version })}>Version {it.Version}</a>
            {[it.Version === job.Version && "current", it.Stable && "stable", it.Stop && "stopped"].map(label)}
          </>
        ),
      },
      {
        title: "Submitted",
        cell: (it) => (
          <>
            <Time at={it.SubmitTime} />
            {submitter(it)}
          </>
        ),
      },
      {
        title: "Tag",
        cell: ({ VersionTag: it }) =>
          it && (
            <>
              {it.Name} <span class="muted">{it.Description}</span>
            </>
          ),
      },
      {
        title: "Deployment",
        cell: (it) => {
          const { Status, Failure: why } = changeOf(it) ?? {};
          return (
            Status && (
              <span title={why}>
                <State of={Status} tone={Status === "running" ? "busy" : undefined} />
              </span>
            )
          );
        },
      },
      { title: "Change", kind: "wide wrap", cell: (it) => changeOf(it)?.Summary },
      {
        title: "Actions",
        kind: "actions",
        cell: (it) => (
          <>
            {it.Version !== job.Version && !it.Stop && (
              <Action
                small
                label={`Revert to version ${it.Version}`}
                onClick={() => revert(job, it, <Effect version={it} change={changeOf(it)} />)}
              >
                Revert
              </Action>
            )}
            <Action
              small
              label={`${it.VersionTag ? "Untag" : "Tag"} version ${it.Version}`}
              onClick={() => (it.VersionTag ? untag : tag)(it, read.reload)}
            >
              {it.VersionTag ? "Untag" : "Tag"}
            </Action>
          </>
        ),
      },
    ];
    /** @type {(text: string, name: string, value: number) => Children} */
    const choice = (text, name, value) => (
      <label class="choice">
        {text}
        <select value={value} onChange={(event) => setParams({ [name]: event.currentTarget.value })}>
          {numbers.map((it) => (
            <option value={it}>version {it}</option>
          ))}
        </select>
      </label>
    );
    return (
      <>
        <Table label="Versions" columns={columns} rows={Versions} rowKey={(it) => String(it.Version)} />
        {numbers.length > 1 && (
          <Section title="Differences" aside={[choice("From", "diffVersion", from), choice("to", "version", to)]}>
            <Comparison key={`${from} ${to}`} job={job} from={from} to={to} />
          </Section>
        )}
      </>
    );
  });
}
