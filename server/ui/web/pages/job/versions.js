// The versions of a job, and the differences between any two.
import { jobLink, param, queryOf, setParams } from "../../core/address.js";
import { short } from "../../core/format.js";
import { Table } from "../../core/list.js";
import { Action, Failure, Section, Time, loaded } from "../../core/parts.js";
import { html, useEffect, useState } from "../../lib/core.js";
import { putJob, useJob } from "./api.js";
import { revert, tag, untag } from "./actions.js";
import { Comparison, effectOf } from "./diff.js";

/** @import {Job} from "../../core/api_types.js" */
/** @import {Diff} from "./diff.js" */

/** @type {(diff?: Diff) => string[]} */
const changed = (diff) => [
  ...[...(diff?.Fields ?? []), ...(diff?.Objects ?? [])].filter((it) => it.Type !== "None").map((it) => it.Name ?? ""),
  ...[...(diff?.TaskGroups ?? []), ...(diff?.Tasks ?? [])].flatMap((it) =>
    /Added|Deleted/.test(it.Type) ? `${it.Type} ${it.Name}` : changed(it),
  ),
];

/** @type {(word: string | false) => unknown} */
const label = (word) => word && html` <span class="tag">${word}</span>`;

/** @param {{version: Job}} props Shows the effect of a revert to this version. */
function Effect({ version }) {
  const [effect, setEffect] = useState(/** @type {unknown} */ (null));
  const failed = (/** @type {unknown} */ error) => html`<${Failure} error=${error} />`;
  useEffect(
    () =>
      void putJob(version, "/plan", { Job: version })
        .then((plan) => html`<p>${effectOf(plan)}</p>`, failed)
        .then(setEffect),
    [],
  );
  return effect;
}

/** @param {{job: Job}} props */
export default function VersionsTab({ job }) {
  const read = useJob(job, "/versions", "Job", { diffs: true });
  return loaded(read, "the versions", ({ Versions, Diffs, Submitters }) => {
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
        title: "Changed",
        kind: "wide muted",
        cell: (it) =>
          [...new Set(changed(Diffs?.[Versions.indexOf(it)]))].join(", ") || (it.Version ? "–" : "First version"),
      },
      {
        title: "Actions",
        kind: "actions",
        cell: (it) => html`${
          it.Version !== job.Version &&
          !it.Stop &&
          html`<${Action} small label="Revert to version ${it.Version}"
            onClick=${() => revert(job, it, html`<${Effect} version=${it} />`)}>Revert<//>`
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
