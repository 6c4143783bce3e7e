// The pages of an allocation and of its tasks.
import { allocationLink, jobLink, link, logsLink, setParams } from "../../core/address.js";
import { path } from "../../core/api.js";
import { short } from "../../core/format.js";
import { Action, Empty, loaded, Page } from "../../core/parts.js";
import { isCutOff, useRead } from "../../core/read.js";
import { html, useEffect } from "../../lib/core.js";
import { LogView } from "../logs/view.js";
import { replace, restart, ShellLink, signal, stop } from "./actions.js";
import { Files } from "./files.js";
import { LocalLog } from "./local_log.js";
import { Overview } from "./overview.js";
import { groupOf, isActive, isUnreplaced, jobOf, runningTasks, stateOf, taskStateOf } from "./state.js";

/** @import {AllocListStub, Allocation} from "../../core/api_types.js" */

const ID_LENGTH = 36;

/** @param {{prefix: string, parts: string[]}} props Redirects to the allocation with this ID prefix. */
function Finder({ prefix, parts }) {
  const read = useRead("/allocations", {
    params: { prefix: prefix.toLowerCase(), namespace: "*", task_states: false, per_page: 10 },
  });
  /** @param {AllocListStub} alloc */
  const target = (alloc) => allocationLink(alloc.ID, ...parts) + location.search;
  const only = read.data?.length === 1 ? read.data[0] : undefined;
  useEffect(() => {
    if (!only) return;
    history.replaceState(null, "", target(only));
    setParams({});
  }, [only]);
  /** @param {AllocListStub[]} found */
  const choices = (found) =>
    found.length
      ? html`<${Empty} title="Several allocations begin with ${prefix}">
      ${found.map((it) => html`<a href=${target(it)}>${it.ID} · ${it.Name}</a>`)}
    <//>`
      : html`<${Empty} title="No allocation begins with ${prefix}"><p>It may have been collected. The log of its job keeps its last lines.</p><//>`;
  return html`<${Page} title="Allocation ${prefix}">${!only && loaded(read, "the allocation", choices)}<//>`;
}

/** @param {{alloc: Allocation, task?: string}} props */
function Actions({ alloc, task }) {
  const isRunning = runningTasks(alloc).some((name) => !task || name === task);
  return html`<${ShellLink} alloc=${alloc} task=${task} />
    ${isRunning && html`<${Action} onClick=${() => signal(alloc, task)}>Signal<//>`}
    ${isRunning && isActive(alloc) && html`<${Action} onClick=${() => restart([alloc], task)}>Restart<//>`}
    ${!task && isActive(alloc) && html`<${Action} kind="danger" onClick=${() => stop([alloc])}>Stop<//>`}
    ${isUnreplaced(alloc) && html`<${Action} kind="primary" onClick=${() => replace(alloc)}>Replace now<//>`}`;
}

/** @param {{alloc: Allocation, parts: string[]}} props `parts` follow the ID in the address. */
function AllocationTabs({ alloc, parts }) {
  const tasks = groupOf(alloc)?.Tasks.map((it) => it.Name) ?? [];
  const task = tasks.find((name) => name === parts[0] && name !== "fs");
  const [tab, ...file] = parts.slice(task ? 1 : 0);
  /** @param {string[]} rest */
  const here = (...rest) => allocationLink(alloc.ID, ...(task ? [task] : []), ...rest);
  // A task may be named like the tab.
  const log = !task && tasks.includes("logs") ? logsLink(jobOf(alloc), { alloc: short(alloc.ID) }) : here("logs");
  const crumbs = [
    ["Jobs", link(["jobs"])],
    [alloc.JobID, jobLink(jobOf(alloc))],
  ];
  if (task) crumbs.push([short(alloc.ID), allocationLink(alloc.ID)]);
  const content = () => {
    if (!tab) return html`<${Overview} alloc=${alloc} task=${task} />`;
    if (tab === "logs" && isCutOff.value) return html`<${LocalLog} id=${alloc.ID} tasks=${task ? [task] : tasks} />`;
    if (tab === "logs") return html`<${LogView} job=${jobOf(alloc)} alloc=${alloc.ID} task=${task} tasks=${tasks} />`;
    if (tab === "fs") return html`<${Files} alloc=${alloc} task=${task} parts=${file} linkTo=${here} />`;
    return html`<${Empty} title="This allocation has no ${task ? "page" : "task"} ${tab}"><p>Its tasks: ${tasks.join(", ")}.</p><//>`;
  };
  return html`<${Page}
    title=${task ? `Task ${task}` : `Allocation ${short(alloc.ID)}`}
    state=${task && alloc.ClientStatus !== "lost" ? taskStateOf(alloc.TaskStates?.[task]) : stateOf(alloc)}
    crumbs=${crumbs}
    actions=${html`${tab !== "logs" && html`<a class="button" data-key="l" href=${log}>Log</a>`}<${Actions} alloc=${alloc} task=${task} />`}
    tabs=${[
      ["Overview", here()],
      ["Log", log],
      ["Files", here("fs")],
    ]}
  >${content()}<//>`;
}

/** @param {{id: string, rest: string}} props */
export default function AllocationPage({ id, rest }) {
  const [isPrefix, parts] = [id.length < ID_LENGTH, rest.split("/").filter(Boolean)];
  const read = useRead(isPrefix ? null : path("/allocation/{alloc_id}", id), { watch: [`Allocation:${id}`] });
  if (isPrefix) return html`<${Finder} prefix=${id} parts=${parts} />`;
  if (read.data) return html`<${AllocationTabs} alloc=${read.data} parts=${parts} />`;
  return html`<${Page} title="Allocation ${short(id)}">${loaded(read, "the allocation", () => null)}<//>`;
}
