// The fields of forms.
import { knownNamespaces, ownNamespace } from "../core/address.js";
import { useId, useState } from "../lib/core.js";

/**
 * A labelled control: a `select` of `options`, a `textarea` if it has `rows`, else an `input`.
 * @param {{label: string, hint?: string, options?: string[][], rows?: number} & import("preact").InputHTMLAttributes} props
 *   An option is a value and its text.
 */
export function Field({ label, hint, options, ...attributes }) {
  const id = useId();
  const Control = /** @type {"input"} */ (options ? "select" : attributes.rows ? "textarea" : "input");
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <Control id={id} aria-describedby={hint && `${id}-hint`} autocomplete="off" spellcheck={false} {...attributes}>
        {options?.map(([value, text]) => (
          <option value={value}>{text ?? value}</option>
        ))}
      </Control>
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

/** @type {(form: FormData, name: string) => string} */
export const entered = (form, name) => String(form.get(name) ?? "").trim();

/** @type {(use: (form: FormData) => unknown) => (event: SubmitEvent) => void} */
export const submitted = (use) => (event) => {
  event.preventDefault();
  use(new FormData(/** @type {HTMLFormElement} */ (event.target)));
};

/** The field `namespace` of a new object. */
export function NamespaceField() {
  const [chosen, setChosen] = useState("");
  const options = [...new Set([ownNamespace(), ...knownNamespaces.value])].sort().map((name) => [name]);
  return (
    <Field
      label="Namespace"
      name="namespace"
      options={options}
      value={chosen || ownNamespace()}
      onChange={(event) => setChosen(event.currentTarget.value)}
    />
  );
}
