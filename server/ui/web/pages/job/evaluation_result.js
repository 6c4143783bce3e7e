// The result of an evaluation, as a cell of a list.

/**
 * A related evaluation has neither `FailedTGAllocs` nor `QueuedAllocations`.
 * @param {import("../../core/api_types.js").Evaluation} evaluation
 */
export function resultOf({ Status, StatusDescription, BlockedEval, FailedTGAllocs, QueuedAllocations }) {
  const unplaced = Object.keys(FailedTGAllocs ?? {}).join(", ") || (BlockedEval && "every allocation");
  if (unplaced) return <span class="toned warn">Could not place {unplaced}</span>;
  const text =
    StatusDescription ||
    (Status === "pending" ? "Waits for its turn" : QueuedAllocations ? "Nothing is left to place" : "–");
  return (
    <span class="muted" title={text}>
      {text}
    </span>
  );
}
