// The text of a job: read, edit, plan, run.
import { jobLink, navigate, ownNamespace, param, setParams, settings } from "../../core/address.js";
import { useAnswer } from "../../core/answer.js";
import { ApiError, codeOf, json, request } from "../../core/api.js";
import { useDraft } from "../../core/drafts.js";
import { asShown, withEdit } from "../../core/merge.js";
import { useEffect, useLayoutEffect, useRef, useState } from "../../lib/core.js";
import { Action, Copy, Failure, loaded, Notice, Section } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";
import { Field } from "../../parts/form.js";
import { exactJob, getJob, parseExactly, planJob, putJob, sourceOf, useJob } from "./api.js";
import { Comparison, effectOf, JobChanges, PlanView } from "./diff.js";
import { Editor } from "./editor.js";
import { noteVerdict } from "./outcome.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {JobKey, Params} from "../../core/address.js" */
/** @import {Job, JobPlanResponse} from "../../core/api_types.js" */
/** @import {JobParseRequest, JobTextError} from "../../core/api_types.js" */

/**
 * A job's text in the editor, with a variable file and the values of `-var`.
 * `index` is the `JobModifyIndex` of the version that the user started from.
 * @typedef {{source: string, variables: string, flags?: Record<string, string> | null, index?: number}} Draft
 */

const PARSE_DELAY_MS = 500;

/** @type {typeof useDraft<Draft>} */
export const useJobDraft = useDraft;

/** @type {(source: string) => boolean} */
const isJson = (source) => source.trimStart().startsWith("{");

/** A text that is no job. */
class TextError extends ApiError {
  /** @type {JobTextError[]} */
  places = [];
}

/** @type {(body: JobParseRequest, namespace: string) => Promise<string>} The job in JSON. */
async function parseHcl(body, namespace) {
  const options = /** @type {const} */ ({ method: "PUT", params: { namespace }, body, isQuery: true });
  try {
    return await (await request("/jobs/parse", options)).text();
  } catch (error) {
    if (codeOf(error) !== "invalid") throw error;
    const places = await request("/orch/job-text-errors", options).then(json, () => []);
    throw Object.assign(new TextError(400, /** @type {Error} */ (error).message, "invalid"), { places: places ?? [] });
  }
}

/** @type {(draft: Draft, fallback: string) => Promise<Job>} `fallback` is the namespace of a job that names none. */
async function parse({ source, variables, flags }, fallback) {
  const body = { JobHCL: source, Variables: variables, VariableFlags: flags, Canonicalize: true };
  const parsed = parseExactly(isJson(source) ? source : await parseHcl(body, fallback));
  const job = parsed.Job ?? parsed;
  if (!job.ID) throw new Error("The job has no ID");
  return { ...job, Namespace: job.Namespace || fallback };
}

/** @param {{job: JobKey, index: number}} props Shows the changes since the version with that index. */
function Conflict({ job, index }) {
  const read = useJob(job, "/versions", "Job");
  return (
    <>
      <div role="alert">
        <Notice tone="warn" title={`${job.ID} has changed meanwhile, so nothing was run`}>
          <p>Your text does not contain the changes below. Add them to it, or plan it as it is to undo them.</p>
        </Notice>
      </div>
      {loaded(read, "the job", ({ Versions }) => {
        const from = (Versions.find((it) => it.JobModifyIndex <= index) ?? Versions[Versions.length - 1]).Version;
        const to = Versions[0].Version;
        return (
          <Section title={`From version ${from} to version ${to}`}>
            <Comparison key={to} job={job} from={from} to={to} />
          </Section>
        );
      })}
    </>
  );
}

/** @param {{flags: Draft["flags"], onChange?: (flags: Record<string, string>) => void}} props Read-only without `onChange`. */
function Flags({ flags, onChange }) {
  const entries = Object.entries(flags ?? {});
  if (!entries.length) return null;
  const aside = <span class="muted">From -var and the environment. They override the other values.</span>;
  return (
    <Section title="Values from the command" aside={aside}>
      <div class="stack card padded">
        {entries.map(([name, value]) => (
          <Field
            key={name}
            label={name}
            rows={/[\r\n]/.test(value) ? 4 : undefined}
            readonly={!onChange}
            value={asShown(value)}
            onInput={(event) => onChange?.({ ...flags, [name]: withEdit(value, event.currentTarget.value) })}
          />
        ))}
      </div>
    </Section>
  );
}

/** @param {{draft: Draft, setDraft: (draft: Draft | undefined) => void, edited?: Job, tools?: Children}} props `edited` is the job that the text came from. */
export function Submit({ draft, setDraft, edited, tools }) {
  const [error, setError] = useState(/** @type {Error | null} */ (null));
  const [planned, setPlanned] = useState(/** @type {{job: Job, plan: JobPlanResponse} | null} */ (null));
  const [conflict, setConflict] = useState(/** @type {{job: JobKey, index: number} | null} */ (null));
  const [keepsCounts, setKeepsCounts] = useState(false);
  /** Counts edits and plans, so that a late answer about an earlier text is dropped. */
  const turn = useRef(0);
  const fallback = edited?.Namespace ?? ownNamespace();
  useLayoutEffect(() => {
    const own = ++turn.current;
    const timer = setTimeout(async () => {
      const failure = draft.source.trim()
        ? await parse(draft, fallback).then(
            () => null,
            (it) => it,
          )
        : null;
      if (own === turn.current) setError(failure);
    }, PARSE_DELAY_MS);
    setPlanned(null);
    return () => clearTimeout(timer);
  }, [draft.source, draft.variables, draft.flags]);

  const makePlan = async () => {
    const own = ++turn.current;
    try {
      const job = await parse(draft, fallback);
      const isEdited = job.ID === edited?.ID && job.Namespace === edited.Namespace;
      const counts = new Map(isEdited && keepsCounts ? edited.TaskGroups.map((it) => [it.Name, it.Count]) : []);
      for (const group of job.TaskGroups ?? []) group.Count = counts.get(group.Name) ?? group.Count;
      const plan = await planJob(job, job);
      if (own !== turn.current) return;
      // A conflict that is on the screen shows all changes up to now.
      const isOutdated = isEdited && !conflict && draft.index !== plan.JobModifyIndex;
      setError(null);
      setConflict(isOutdated ? { job, index: draft.index ?? 0 } : null);
      if (isEdited) setDraft({ ...draft, index: plan.JobModifyIndex });
      if (!isOutdated) setPlanned({ job, plan });
      scrollTo(0, 0);
    } catch (failure) {
      if (own === turn.current) setError(/** @type {Error} */ (failure));
    }
  };

  /** @type {(job: Job, plan: JobPlanResponse) => Promise<string | void>} */
  const register = async (job, { JobModifyIndex }) => {
    const Submission = {
      Source: draft.source,
      Format: isJson(draft.source) ? "json" : "hcl2",
      Variables: draft.variables,
      VariableFlags: draft.flags,
    };
    try {
      const { EvalID } = await putJob(job, "", { Job: job, Submission, EnforceIndex: true, JobModifyIndex });
      noteVerdict(job, EvalID);
    } catch (failure) {
      if (codeOf(failure) !== "conflict") throw failure;
      // Another kind of conflict, such as a change of the job's type, leaves the index as it is.
      const stored = await getJob(job, "").catch(() => null);
      if ((stored?.JobModifyIndex ?? 0) === JobModifyIndex) throw failure;
      setPlanned(null);
      return setConflict({ job, index: JobModifyIndex });
    }
    setDraft(undefined);
    navigate(jobLink(job));
  };

  const problems = error instanceof TextError ? error.places : [];
  /** @type {(label: string, field: "source" | "variables") => Children} */
  const editor = (label, field) => (
    <Editor
      label={label}
      text={draft[field]}
      problems={problems.filter((it) => it.IsInVariables === (field === "variables"))}
      onChange={(/** @type {string} */ text) => setDraft({ ...draft, [field]: text })}
    />
  );
  /** @type {(job: Job, plan: JobPlanResponse) => Children} */
  const review = (job, plan) => {
    const title = `${plan.Diff?.Type === "Added" ? "the new job" : "the existing job"} ${job.ID} in ${job.Namespace}`;
    const run = () =>
      ask({
        title: `Run ${job.ID}?`,
        body: <p>{effectOf(plan)}</p>,
        action: "Run",
        run: () => register(job, plan),
      });
    const aside = (
      <>
        <button type="button" class="button" onClick={() => setPlanned(null)}>
          Back to the text
        </button>
        <Action kind="primary" onClick={run}>
          Run
        </Action>
      </>
    );
    return (
      <Section title={`Plan for ${title}`} aside={aside}>
        <PlanView plan={plan} />
      </Section>
    );
  };
  return (
    <>
      {conflict && <Conflict {...conflict} />}
      {planned && review(planned.job, planned.plan)}
      <div class="stack job-draft" hidden={!!planned}>
        <div class="section-head">
          <div class="row">{tools}</div>
          <div class="row">
            {edited && (
              <label class="choice">
                <input type="checkbox" onChange={() => setKeepsCounts(!keepsCounts)} />
                Keep the current counts
              </label>
            )}
            <Action kind="primary" onClick={makePlan}>
              Plan
            </Action>
          </div>
        </div>
        {editor("Job text", "source")}
        {problems.length ? (
          <div role="alert">
            <Notice tone="bad" title="The job cannot be parsed">
              {problems.map((it) => (
                <p>
                  {it.IsInVariables ? "Variables, line" : "Line"} {it.Line}, column {it.Column}: {it.Text}
                </p>
              ))}
            </Notice>
          </div>
        ) : (
          error && <Failure error={error} />
        )}
        {(draft.variables || /^\s*variables?\s+["{]/m.test(draft.source)) && (
          <Section
            title="Variables"
            aside={
              <span class="muted">
                One on each line: <code>name = "value"</code>
              </span>
            }
          >
            {editor("Values of variables", "variables")}
          </Section>
        )}
        <Flags flags={draft.flags} onChange={(flags) => setDraft({ ...draft, flags })} />
      </div>
    </>
  );
}

/**
 * Warns if the stored text does not give the stored job: a button or a command has changed that since, or the text reads files.
 * @param {{job: Job, written: Draft, onLeave: () => void}} props
 */
function Divergence({ job, written, onLeave }) {
  const compare = async () => {
    const parsed = await parse(written, job.Namespace);
    // "Keep the current counts" is the answer to a count that differs.
    for (const group of parsed.TaskGroups)
      group.Count = job.TaskGroups.find((it) => it.Name === group.Name)?.Count ?? group.Count;
    return (await planJob(job, { ...parsed, Stop: job.Stop })).Diff;
  };
  const { data: diff, error } = useAnswer(compare, String(written.index));
  const asJson = <Action onClick={onLeave}>Edit the full JSON instead</Action>;
  if (codeOf(error) === "invalid") {
    return (
      <Notice tone="warn" title="The agent cannot read this text" actions={asJson}>
        <p>It may use files of the machine that has submitted it.</p>
      </Notice>
    );
  }
  if (!diff || diff.Type === "None") return null;
  return (
    <Section title="The job differs from its text" aside={asJson}>
      <div class="stack">
        <Notice tone="warn" title="Running the text also makes these changes" />
        <JobChanges diff={diff} />
      </div>
    </Section>
  );
}

/** @param {{job: Job}} props */
export default function Definition({ job }) {
  const [texts, setTexts] = useState(/** @type {{json: Draft, written: Draft | null} | null} */ (null));
  const [error, setError] = useState(null);
  // With the index of its creation: a job that is purged and run again has nothing to do with the draft.
  const [draft, setDraft] = useJobDraft(`job ${job.ID}@${job.Namespace} ${job.CreateIndex}`);
  useEffect(() => {
    let isCurrent = true;
    const load = async () => {
      const stored = await exactJob(job);
      const [submission, index] = [await sourceOf(job, stored.Version), stored.JobModifyIndex];
      const written = submission && {
        source: submission.Source,
        variables: submission.Variables,
        flags: submission.VariableFlags,
        index,
      };
      if (isCurrent) setTexts({ json: { source: JSON.stringify(stored, null, 2), variables: "", index }, written });
    };
    load().catch(setError);
    return () => void (isCurrent = false);
  }, [job.JobModifyIndex]);
  if (!texts) return error && <Failure error={error} what="the definition" />;

  const shown = (param("view") !== "full-definition" && texts.written) || texts.json;
  if (!settings.readOnly && (param("isEditing") === "true" || draft)) {
    const discard = (/** @type {Params} */ params) => {
      setDraft(undefined);
      setParams(params);
    };
    const tools = (
      <button type="button" class="button" onClick={() => discard({ isEditing: "" })}>
        Discard changes
      </button>
    );
    const toJson = () => discard({ isEditing: true, view: "full-definition" });
    return (
      <>
        {shown === texts.written && <Divergence job={job} written={shown} onLeave={toJson} />}
        <Submit edited={job} draft={draft ?? shown} setDraft={setDraft} tools={tools} />
      </>
    );
  }
  /** @type {(text: string, view: string, draft: Draft) => Children} */
  const choice = (text, view, draft) => (
    <button type="button" class="button" aria-pressed={shown === draft} onClick={() => setParams({ view })}>
      {text}
    </button>
  );
  return (
    <>
      <div class="section-head">
        {texts.written ? (
          <div class="row">
            {choice("As written", "", texts.written)}
            {choice("Full JSON", "full-definition", texts.json)}
          </div>
        ) : (
          <p class="muted">This version was submitted without its text, so here is the stored job.</p>
        )}
        <div class="row">
          <Copy text={shown.source} what="the text" />
          <Action kind="primary" onClick={() => setParams({ isEditing: true })}>
            Edit
          </Action>
        </div>
      </div>
      <Editor label="Job text" text={shown.source} />
      {shown.variables && (
        <Section title="Variables">
          <Editor label="Values of variables" text={shown.variables} />
        </Section>
      )}
      <Flags flags={shown.flags} />
    </>
  );
}
