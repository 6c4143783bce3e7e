// Parts of a page that are loaded on demand.
import { html, useEffect, useState } from "../../lib/core.js";

/** @type {(load: () => Promise<{default: unknown}>) => (props: object) => unknown} For parts with large libraries. */
export const lazy = (load) => (props) => {
  const [{ module, error }, setResult] = useState(/** @type {{module?: {default: unknown}, error?: unknown}} */ ({}));
  useEffect(
    () =>
      void load().then(
        (module) => setResult({ module }),
        (error) => setResult({ error }),
      ),
    [],
  );
  if (error) throw error;
  return module && html`<${module.default} ...${props} />`;
};
