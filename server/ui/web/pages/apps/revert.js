// The dialogs that revert a Compose project or a pack deployment.
import { get, path, put } from "../../core/api.js";
import { ask } from "../../parts/dialog.js";
import { noteOutcome } from "../../parts/outcome.js";
import { DataLosses } from "./details.js";
import { SubjectAndAuthor } from "./parts.js";

/** @import {App, AppRevision} from "../../core/api_types.js" */

/**
 * @param {App} app As the user saw it, so that a revision that has arrived since is not overwritten.
 * @param {AppRevision} target
 * @param {{Confirm?: boolean, DryRun?: boolean}} options
 */
function request(app, target, options) {
  const body = { Revision: target.Number, ExpectedRevision: app.Revision?.Number ?? 0, ...options };
  return put(path("/app/{name}/revert", app.Name), body, { namespace: app.Namespace, kind: app.Kind });
}

/**
 * @param {App} app
 * @param {AppRevision} target
 * @param {{isConfirmed: boolean}} options
 * @returns {Promise<string>} The note for the user.
 */
async function sendRevert(app, target, { isConfirmed }) {
  const change = await request(app, target, { Confirm: isConfirmed });
  if (!change.Changed) return `${app.Name} is as in revision ${target.Number} already`;
  noteOutcome(async () => {
    const now = await get(path("/app/{name}", app.Name), { namespace: app.Namespace, kind: app.Kind });
    const text = `${app.Name} has the jobs of revision ${target.Number}: ${now.Status}`;
    return { text, isSettled: now.Status !== "progressing" };
  });
  return change.Warnings.join(". ");
}

/** @type {(app: App, target: AppRevision, losses: string[]) => void} */
function confirmWithoutData(app, target, losses) {
  ask({
    title: `Revert ${app.Name} without its data?`,
    body: (
      <>
        <DataLosses losses={losses} />
        <p>Nothing has changed yet. If you go on, the data stays where it is, and is not deleted.</p>
      </>
    ),
    action: "Revert without the data",
    danger: true,
    run: () => sendRevert(app, target, { isConfirmed: true }),
  });
}

/** @type {(app: App, target: AppRevision) => void} */
export function revertApp(app, target) {
  ask({
    title: `Revert ${app.Name} to revision ${target.Number}?`,
    body: (
      <>
        <p class="job-text">
          <SubjectAndAuthor revision={target} />
        </p>
        <p>
          This makes a new revision with the jobs of revision {target.Number}, and stops the jobs that it lacks.
          Variables and the contents of volumes are not reverted.
        </p>
      </>
    ),
    action: "Revert",
    run: async () => {
      const { DataLosses: losses } = await request(app, target, { DryRun: true });
      if (losses.length > 0) return confirmWithoutData(app, target, losses);
      return sendRevert(app, target, { isConfirmed: false });
    },
  });
}
