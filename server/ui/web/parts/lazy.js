// Parts of a page that are loaded on demand.
import { useEffect, useState } from "../lib/core.js";

/** @import {FunctionComponent} from "preact" */

/**
 * For parts with large libraries.
 * @template {object} Props
 * @param {() => Promise<{default: FunctionComponent<Props>}>} load
 * @returns {FunctionComponent<Props>}
 */
export const lazy = (load) => (props) => {
  const [{ Part, error }, setResult] = useState(/** @type {{Part?: FunctionComponent<Props>, error?: unknown}} */ ({}));
  useEffect(() => {
    load().then(
      (module) => setResult({ Part: module.default }),
      (error) => setResult({ error }),
    );
  }, []);
  if (error) throw error;
  return Part && <Part {...props} />;
};
