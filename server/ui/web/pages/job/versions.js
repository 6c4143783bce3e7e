// The versions of a job, and the differences between any two.
import { jobLink, param, queryOf, setParams } from "../../core/address.js";
import { short } from "../../core/format.js";
import { Table } from "../../core/list.js";
import { Action, Failure, Notice, Section, Sentence, State, Time, loaded } from "../../core/parts.js";
import { html, useEffect, useState } from "../../lib/core.js";
import { putJob, useChanges, useJob } from "./api.js";
import { revert, tag, untag } from "./actions.js";
import { Comparison, effectOf, JobChanges } from "./diff.js";

/** @import {Job, JobChange} from "../../core/api_types.js" */

/** @type {(word: string | false) => unknown} */
const label = (word) => word && html` <span class="tag">${word}</span>`;

/** @param {{version: Job, change?: JobChange}} props Shows the effect of a revert to this version. */
function Effect({ version, change }) {
  const [effect, setEffect] = useState(/** @type {unknown} */ (null));
  const failed = (/** @type {unknown} */ error) => html`<${Failure} error=${error} />`;
  useEffect(
    () =>
      void putJob(version, "/plan", { Job: version, Diff: true })
        .then((plan) => html`<p>${effectOf(plan)}</p>${plan.Diff && html`<${JobChanges} diff=${plan.Diff} />`}`, failed)
        .then(setEffect),
    [],
  );
  return html`${change?.Failure && html`<${Notice} tone="bad" title="This version has failed before"><p><${Sentence} text=${change.Failure} /></p><//>`}${effect}`;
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
        it &&
        html` <span class="muted">by</span> <span title=${it.AccessorID}>${it.Name || `token ${short(it.AccessorID)}`}</span>`
      );
    };
    const numbers = Versions.map((it) => it.Version);
    /** @type {(name: string) => number | undefined} */
    const named = (name) => numbers.find((it) => String(it) === param(name));
    const to = named("version") ?? job.Version;
    const from = named("diffVersion") ?? numbers.find((it) => it < to) ?? to;
    /** @type {import("../../core/list.js").Column<Job>[]} */
    const columns = [
      {
        title: "Version",
        cell: (
          it,
        ) => html`<a href=${jobLink(job, "versions") + queryOf({ version: it.Version })}>Version ${it.Version}</a>
          ${[it.Version === job.Version && "current", it.Stable && "stable", it.Stop && "stopped"].map(label)}`,
      },
      { title: "Submitted", cell: (it) => html`<${Time} at=${it.SubmitTime} />${submitter(it)}` },
      {
        title: "Tag",
        cell: ({ VersionTag: it }) => it && html`${it.Name} <span class="muted">${it.Description}</span>`,
      },
      {
        title: "Deployment",
        cell: (it) => {
          const { Status, Failure: why } = changeOf(it) ?? {};
          return (
            Status &&
            html`<span title=${why}><${State} of=${Status} tone=${Status === "running" ? "busy" : undefined} /></span>`
          );
        },
      },
      { title: "Change", kind: "wide wrap", cell: (it) => changeOf(it)?.Summary },
      {
        title: "Actions",
        kind: "actions",
        cell: (it) => html`${
          it.Version !== job.Version &&
          !it.Stop &&
          html`<${Action} small label="Revert to version ${it.Version}"
            onClick=${() => revert(job, it, html`<${Effect} version=${it} change=${changeOf(it)} />`)}>Revert<//>`
        }
          <${Action} small label="${it.VersionTag ? "Untag" : "Tag"} version ${it.Version}"
            onClick=${() => (it.VersionTag ? untag : tag)(it, read.reload)}>${it.VersionTag ? "Untag" : "Tag"}<//>`,
      },
    ];
    /** @type {(text: string, name: string, value: number) => unknown} */
    const choice = (text, name, value) => html`<label class="choice">${text}
      <select value=${value} onChange=${(/** @type {{target: HTMLSelectElement}} */ { target }) => setParams({ [name]: target.value })}>
        ${numbers.map((it) => html`<option value=${it}>version ${it}</option>`)}
      </select></label>`;
    return html`<${Table} label="Versions" columns=${columns} rows=${Versions} rowKey=${(/** @type {Job} */ it) => it.Version} />
      ${
        numbers.length > 1 &&
        html`<${Section} title="Differences" aside=${[choice("From", "diffVersion", from), choice("to", "version", to)]}>
        <${Comparison} key="${from} ${to}" job=${job} from=${from} to=${to} />
      <//>`
      }`;
  });
}
