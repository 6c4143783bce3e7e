// The pages of an allocation and of its tasks.
import { allocationLink, jobLink, link, logsLink, setParams } from "../../core/address.js";
import { path } from "../../core/api.js";
import { short } from "../../core/format.js";
import { isCutOff, useRead } from "../../core/read.js";
import { useEffect } from "../../lib/core.js";
import { Action, Empty, loaded, Page } from "../../parts/basics.js";
import { LogView } from "../logs/view.js";
import { replace, restart, ShellLink, signal, stop } from "./actions.js";
import { Files } from "./files.js";
import { LocalLog } from "./local_log.js";
import { Overview } from "./overview.js";
import { groupOf, isActive, isUnreplaced, jobOf, runningTasks, stateOf, taskStateOf } from "./state.js";

/** @import {Link} from "../../parts/basics.js" */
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
    found.length ? (
      <Empty title={`Several allocations begin with ${prefix}`}>
        {found.map((it) => (
          <a href={target(it)}>
            {it.ID} · {it.Name}
          </a>
        ))}
      </Empty>
    ) : (
      <Empty title={`No allocation begins with ${prefix}`}>
        <p>It may have been collected. The log of its job keeps its last lines.</p>
      </Empty>
    );
  return <Page title={`Allocation ${prefix}`}>{!only && loaded(read, "the allocation", choices)}</Page>;
}

/** @param {{alloc: Allocation, task?: string}} props */
function Actions({ alloc, task }) {
  const isRunning = runningTasks(alloc).some((name) => !task || name === task);
  return (
    <>
      <ShellLink alloc={alloc} task={task} />
      {isRunning && <Action onClick={() => signal(alloc, task)}>Signal</Action>}
      {isRunning && isActive(alloc) && <Action onClick={() => restart([alloc], task)}>Restart</Action>}
      {!task && isActive(alloc) && (
        <Action kind="danger" onClick={() => stop([alloc])}>
          Stop
        </Action>
      )}
      {isUnreplaced(alloc) && (
        <Action kind="primary" onClick={() => replace(alloc)}>
          Replace now
        </Action>
      )}
    </>
  );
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
  /** @type {Link[]} */
  const crumbs = [
    ["Jobs", link(["jobs"])],
    [alloc.JobID, jobLink(jobOf(alloc))],
  ];
  if (task) crumbs.push([short(alloc.ID), allocationLink(alloc.ID)]);
  const content = () => {
    if (!tab) return <Overview alloc={alloc} task={task} />;
    if (tab === "logs" && isCutOff.value) return <LocalLog id={alloc.ID} tasks={task ? [task] : tasks} />;
    if (tab === "logs") return <LogView job={jobOf(alloc)} alloc={alloc.ID} task={task} tasks={tasks} />;
    if (tab === "fs") return <Files alloc={alloc} task={task} parts={file} linkTo={here} />;
    return (
      <Empty title={`This allocation has no ${task ? "page" : "task"} ${tab}`}>
        <p>Its tasks: {tasks.join(", ")}.</p>
      </Empty>
    );
  };
  return (
    <Page
      title={task ? `Task ${task}` : `Allocation ${short(alloc.ID)}`}
      state={task && alloc.ClientStatus !== "lost" ? taskStateOf(alloc.TaskStates?.[task]) : stateOf(alloc)}
      crumbs={crumbs}
      actions={
        <>
          {tab !== "logs" && (
            <a class="button" data-key="l" href={log}>
              Log
            </a>
          )}
          <Actions alloc={alloc} task={task} />
        </>
      }
      tabs={[
        ["Overview", here()],
        ["Log", log],
        ["Files", here("fs")],
      ]}
    >
      {content()}
    </Page>
  );
}

/** @param {{id: string, rest: string}} props */
export default function AllocationPage({ id, rest }) {
  const [isPrefix, parts] = [id.length < ID_LENGTH, rest.split("/").filter(Boolean)];
  const read = useRead(isPrefix ? null : path("/allocation/{alloc_id}", id), { watch: [`Allocation:${id}`] });
  if (isPrefix) return <Finder prefix={id} parts={parts} />;
  if (read.data) return <AllocationTabs alloc={read.data} parts={parts} />;
  return <Page title={`Allocation ${short(id)}`}>{loaded(read, "the allocation", () => null)}</Page>;
}
