import htm from "htm";
import { h } from "preact";

export { render } from "preact";
export { useEffect, useErrorBoundary, useId, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
export { effect, signal } from "@preact/signals";
export const html = htm.bind(h);
