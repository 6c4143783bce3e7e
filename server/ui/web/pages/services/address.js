// The URLs of routes.
import { externalLink } from "../../core/address.js";
import { Copy, State } from "../../parts/basics.js";

/** @import {ServiceRoute} from "../../core/api_types.js" */

/** @type {Record<string, import("../../parts/basics.js").Tone>} */
const TONES = { asleep: "idle", unserved: "warn", contested: "warn" };

/** @param {{route: ServiceRoute}} props */
export const RouteState = ({ route }) => <State of={route.Status} tone={TONES[route.Status]} />;

/** @param {{url: string}} props A link, unless a browser cannot open it. */
export const Url = ({ url }) => (
  <span class="url">
    {externalLink(url) ? (
      <a href={url} target="_blank" rel="noopener noreferrer">
        {url.replace(/(?<=\/\/[^/]+)\/$/, "")}
      </a>
    ) : (
      url
    )}
    <Copy text={url} what={`the address ${url}`} />
  </span>
);
