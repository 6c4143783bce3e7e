// Data that is read once, and not kept current.
import { useEffect, useState } from "../lib/core.js";
import { token } from "./session.js";

/** @import {Read} from "./read.js" */

/**
 * The result of `load`, which runs again only for another `key` or token. Unlike `useRead`, it keeps nothing after the page is left.
 * @template T
 * @param {() => Promise<T>} load
 * @param {string} key
 * @returns {Read<T>}
 */
export function useAnswer(load, key) {
  const wanted = `${token.value} ${key}`;
  const [state, setState] = useState(/** @type {Partial<Read<T>> & {wanted?: string}} */ ({}));
  const [round, setRound] = useState(0);
  useEffect(() => {
    let isWanted = true;
    load().then(
      (data) => isWanted && setState({ wanted, data }),
      (error) => isWanted && setState({ wanted, error }),
    );
    return () => void (isWanted = false);
  }, [wanted, round]);
  const { data, error } = state.wanted === wanted ? state : {};
  return { data, error, headers: undefined, reload: () => setRound(round + 1) };
}
