// Templates for new jobs: variables below `nomad/job-templates/`, with the items `template` and `description`.
import { link, param, splitNamespace } from "../../core/address.js";
import { get, put } from "../../core/api.js";
import { useRead } from "../../core/read.js";
import { useEffect } from "../../lib/core.js";
import { Action } from "../../parts/basics.js";
import { ask, note } from "../../parts/dialog.js";
import { entered, Field } from "../../parts/form.js";
import { variableRoute } from "../variables/shared.js";

const FOLDER = "nomad/job-templates/";

/** @type {(source: string, namespace: string) => void} */
const save = (source, namespace) =>
  ask({
    title: "Save the text as a template",
    body: (
      <>
        <p>
          It becomes a variable below <code>{FOLDER}</code> in the namespace {namespace}.
        </p>
        <Field label="Name" name="name" required pattern="[\w~\-]+" hint="Letters, digits, - _ ~" />
        <Field label="Description" name="description" />
        <label class="choice">
          <input type="checkbox" name="replace" />
          Replace a template of this name
        </label>
      </>
    ),
    action: "Save",
    run: async (form) => {
      const [name, Items] = [entered(form, "name"), { description: entered(form, "description"), template: source }];
      await put(variableRoute(FOLDER + name), { Items }, { namespace, cas: form.has("replace") ? "" : 0 }).catch(
        (error) => {
          throw error.status === 409 ? new Error(`The template ${name} exists already, or is locked`) : error;
        },
      );
      return `Saved the template ${name}`;
    },
  });

/** @param {{source: string, namespace: string, onPick: (source: string) => void}} props `namespace` is where a new template is saved. */
export function Templates({ source, namespace, onPick }) {
  const { data } = useRead("/vars", { params: { namespace: "*", prefix: FOLDER }, watch: ["Variable"] });
  /** @param {string} key `NAME@NAMESPACE`, with or without the folder. */
  const open = (key) => {
    const { ID, Namespace } = splitNamespace(key.replace(FOLDER, ""));
    get(variableRoute(FOLDER + ID), { namespace: Namespace }).then(
      ({ Items }) =>
        Items?.template ? onPick(Items.template) : note(`The variable ${FOLDER}${ID} has no item "template"`),
      (error) => note(`The template ${ID} cannot be read: ${error.message}`),
    );
  };
  useEffect(() => void (param("template") && open(param("template"))), []);
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const choose = ({ currentTarget: target }) => (open(target.value), (target.value = ""));
  return (
    <>
      {!!data?.length && (
        <>
          <select aria-label="Template" onChange={choose}>
            <option value="" hidden>
              A template
            </option>
            {data.map(({ Path, Namespace }) => (
              <option key={`${Path}@${Namespace}`} value={`${Path}@${Namespace}`}>
                {Path.slice(FOLDER.length) + (Namespace === "default" ? "" : ` (${Namespace})`)}
              </option>
            ))}
          </select>
          <a href={link(["variables", "path", "nomad", "job-templates"], { namespace: "*" })}>Edit templates</a>
        </>
      )}
      <Action onClick={() => save(source, namespace)}>Save as a template</Action>
    </>
  );
}
