// The frame around every page: navigation, namespace, account, and the state of the connection.
import { effect, useEffect, useState } from "../lib/core.js";
import { Icon, Notice, now, State } from "../parts/basics.js";
import { Dialogs } from "../parts/dialog.js";
import {
  address,
  asset,
  chooseNamespace,
  chooseRegion,
  externalLink,
  knownNamespaces,
  link,
  namespace,
  param,
  preference,
  region,
  settings,
} from "./address.js";
import { needsServer, path } from "./api.js";
import { answeredAt, isSilent, staleReads } from "./contact.js";
import { duration } from "./format.js";
import { DESTINATIONS, isPaletteOpen, showKeys } from "./keys.js";
import { hasLeader, isCutOff, useRead } from "./read.js";
import { isSignedOut, isTokenKnown, lostAt, token } from "./session.js";

/** @import {Destination} from "./keys.js" */

const FEATURES_EVERY_MS = 60_000;

/** Below this width, the top bar has no room for long words. */
const NARROW_PIXELS = 500;

/** `light`, `dark`, or empty for the system's choice. */
export const theme = preference("theme", "");
effect(() => void (document.documentElement.style.colorScheme = theme.value));

/**
 * The frame's reads wait for the token of other tabs, which also lets the page's own reads go first.
 * @type {<R extends import("./api_types.js").Route>(route: R) => R | null}
 */
const afterToken = (route) => (isTokenKnown.value && !isSignedOut.value ? route : null);

function Navigation() {
  const here = address.value.parts[0] ?? "";
  const { data } = useRead(afterToken("/orch/overview"), {
    params: { nodes: "false", problems: "false" },
    watch: ["GitOps"],
    every: FEATURES_EVERY_MS,
  });
  /** @param {Destination} destination */
  const entry = ({ title, path, icon, also }) => {
    const isCurrent = here === path || also?.includes(here);
    return (
      <a key={path} href={link([path])} aria-current={isCurrent ? "page" : undefined}>
        <Icon name={icon} />
        {title}
      </a>
    );
  };
  const unused = DESTINATIONS.filter((it) => it.isOptional && !data?.Features?.includes(it.path));
  return (
    <nav aria-label="Main">
      {DESTINATIONS.filter((it) => !unused.includes(it)).map(entry)}
      <details open={unused.some((it) => it.path === here)}>
        <summary>More</summary>
        {unused.map(entry)}
      </details>
      {settings.links.map(([name, href]) => (
        <a href={externalLink(href)} target="_blank" rel="noopener noreferrer">
          {name} ↗
        </a>
      ))}
    </nav>
  );
}

/** The agent's own region answers, so that one can leave a region that is away. */
function RegionChoice() {
  const { data: names = [] } = useRead(afterToken("/regions"), { params: { region: "" }, every: 60_000 });
  const members = useRead(names.length > 1 ? "/agent/members" : null, { params: { region: "" } });
  if (names.length < 2 && !region.value) return null;
  const own = members.data?.ServerRegion;
  const here = address.value.parts[0] ?? "";
  // A detail page shows an object of one region, so a change of region leads to its list.
  const page = DESTINATIONS.find((it) => it.path === here || it.also?.includes(here))?.path ?? "";
  const chosen = region.value === own ? "" : region.value;
  const others = new Set([...names, chosen].filter((name) => name && name !== own));
  return (
    <select aria-label="Region" value={chosen} onChange={(event) => chooseRegion(event.currentTarget.value, page)}>
      <option value="">{own ?? "This region"}</option>
      {[...others].map((name) => (
        <option value={name}>{name}</option>
      ))}
    </select>
  );
}

function NamespaceChoice() {
  const read = useRead(afterToken("/namespaces"), { watch: ["Namespace"] });
  useEffect(() => void (knownNamespaces.value = (read.data ?? []).map((it) => it.Name)), [read.data]);
  const names = new Set(["*", ...knownNamespaces.value, namespace()]);
  return (
    <select aria-label="Namespace" value={namespace()} onChange={(event) => chooseNamespace(event.currentTarget.value)}>
      {[...names].map((name) => (
        <option value={name}>{name === "*" ? (innerWidth < NARROW_PIXELS ? "All" : "All namespaces") : name}</option>
      ))}
    </select>
  );
}

function Account() {
  const { data, error } = useRead(afterToken("/acl/token/self"));
  if (
    data?.AccessorID === "acls-disabled" ||
    error?.status === 400 ||
    !(data || error) ||
    (!data && needsServer(error))
  )
    return null;
  const name = token.value && data ? data.Name || "Your token" : "Sign in";
  const here = address.value && location.pathname + location.search;
  const back = token.value && data ? "" : param("back") || (!here.includes("/settings/tokens") && here);
  return (
    <a class="button account" href={link(["settings", "tokens"], { back })}>
      <Icon name="access" />
      <span>{name}</span>
    </a>
  );
}

const isOffline = () => lostAt.value > 0 || isSilent.value;

/** @param {number} since */
const ageOf = (since) => duration(Math.max(now.value - since, 0));

/** One word for the age of the page's data. */
function Freshness() {
  if (isOffline()) return <State of="offline" tone="warn" />;
  if (isCutOff.value || !hasLeader.value || staleReads.value.length) return <State of="not current" tone="warn" />;
  return <State of="live" tone="good" />;
}

function Outage() {
  // Polled, because a cluster without a leader sends no events.
  const { error } = useRead(afterToken(path("/namespace/{namespace}", "default")), { every: 5000 });
  // Status 403 comes without the header `X-Orch-Cut-Off`. Only a server refuses this route, so one is connected.
  useEffect(() => void (error?.status === 403 && (isCutOff.value = false)), [error]);
  if (isCutOff.value && error?.status !== 0) {
    const own = (
      <a class="button" href={link([])}>
        Allocations on this node
      </a>
    );
    return (
      <Notice tone="warn" title="This node has no connection to a server" actions={own}>
        <p>
          You see only what runs here, with its logs and files. The other pages return when the node reaches a server.
        </p>
      </Notice>
    );
  }
  if (isOffline()) {
    return (
      <Notice tone="warn" title="No connection to the agent">
        <p>What you see is {ageOf(Math.min(answeredAt.value, lostAt.value || Infinity))} old. The page keeps trying.</p>
      </Notice>
    );
  }
  const servers = (
    <a class="button" href={link(["servers"])}>
      Servers
    </a>
  );
  if (!hasLeader.value) {
    return (
      <Notice tone="bad" title="The cluster has no leader" actions={servers}>
        <p>Tasks keep running, but nothing can be changed, and what you see may be old.</p>
      </Notice>
    );
  }
  const [oldest] = staleReads.value.toSorted((a, b) => a.since - b.since);
  if (!oldest) return null;
  return (
    <Notice tone="warn" title={`A part of this page is ${ageOf(oldest.since)} old`}>
      <p>{oldest.error.message}</p>
    </Notice>
  );
}

/** The palette's code is loaded after the first page. */
function LazyPalette() {
  const [module, setModule] = useState(/** @type {typeof import("./palette.js") | null} */ (null));
  useEffect(() => void import("./palette.js").then(setModule), []);
  return module && isPaletteOpen.value ? <module.Palette /> : null;
}

/** @param {{children: import("preact").ComponentChildren}} props */
export function Frame({ children }) {
  const [isMenuOpen, setMenuOpen] = useState(false);
  useEffect(() => setMenuOpen(false), [address.value]);
  const { text, background, color } = settings.label;
  return (
    <>
      <a class="skip button" href="#main">
        Skip to the page
      </a>
      <header class="top">
        <button
          type="button"
          class="icon-button menu"
          aria-label="Menu"
          aria-expanded={isMenuOpen}
          onClick={() => setMenuOpen(!isMenuOpen)}
        >
          <Icon name="menu" />
        </button>
        <a class="brand" href={link([])}>
          <img src={asset("icon.svg")} alt="" width="24" height="24" />
          <span>orch</span>
        </a>
        {text && (
          <span class="label" style={{ backgroundColor: background, color }}>
            {text}
          </span>
        )}
        <button
          type="button"
          class="find"
          aria-label="Find anything Ctrl K"
          onClick={() => (isPaletteOpen.value = true)}
        >
          <Icon name="search" />
          <span>Find anything </span>
          <kbd>Ctrl K</kbd>
        </button>
        <RegionChoice />
        <NamespaceChoice />
        <Account />
      </header>
      <aside class={`side ${isMenuOpen ? "open" : ""}`}>
        <Navigation />
        <div class="side-foot">
          <Freshness />
          <a href={link(["settings", "user-settings"])}>Settings</a>
          <button type="button" onClick={showKeys}>
            Shortcuts
          </button>
        </div>
      </aside>
      <main id="main" tabindex={-1}>
        <div class="outage" role="status">
          <Outage />
        </div>
        {children}
      </main>
      <Dialogs />
      <LazyPalette />
    </>
  );
}
