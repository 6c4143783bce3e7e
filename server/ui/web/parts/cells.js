// Small contents of table cells and facts.
import { jobLink } from "../core/address.js";
import { bytes } from "../core/format.js";
import { Bar } from "./basics.js";

export const none = <span class="muted">–</span>;

/** @param {string} name The default namespace gets no tag. */
export const namespaceTag = (name) => name !== "default" && <span class="tag">{name}</span>;

/** @param {{JobID: string, Namespace: string}} owned */
export const jobAnchor = ({ JobID, Namespace }) => <a href={jobLink({ ID: JobID, Namespace })}>{JobID}</a>;

/** @param {string[] | null | undefined} texts */
export const tags = (texts) =>
  !!texts?.length && (
    <span class="tag-list" title={texts.join(", ")}>
      {texts.map((text) => (
        <span class="tag">{text}</span>
      ))}
    </span>
  );

/** @param {{ID: string}} row */
export const byId = (row) => row.ID;

/** @param {{size: number, free: number}} props In bytes. */
export const DiskBar = ({ size, free }) => (
  <Bar value={size - free} max={size} tone={free < 0.1 * size ? "warn" : undefined}>
    <span title={`of ${bytes(size)}`}>{bytes(free)} free</span>
  </Bar>
);
