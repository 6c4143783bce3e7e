// The components that all pages share.
import { address, asset, link, settings } from "../core/address.js";
import { codeOf } from "../core/api.js";
import { hasDrafts } from "../core/drafts.js";
import { duration, millis, short, withShortIds } from "../core/format.js";
import { isTokenKnown, token } from "../core/session.js";
import { signal, useEffect, useId, useState } from "../lib/core.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Read} from "../core/read.js" */

/** Strokes on a grid of 16. */
const ICONS = {
  good: "M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13M5.2 8.2l2 2 3.6-4",
  busy: "M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13M8 4.5V8l2.3 1.5",
  warn: "M8 2 1.5 13.5h13zM8 6.5v3M8 11.5v.1",
  bad: "M5.3 1.5h5.4l3.8 3.8v5.4l-3.8 3.8H5.3l-3.8-3.8V5.3zM5.8 5.8l4.4 4.4M10.2 5.8l-4.4 4.4",
  idle: "M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13M5.5 8h5",
  started: "M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13M6.7 5.6v4.8L10.5 8z",
  ahead: "M4 2h8M4 14h8M5 2c0 5 6 7 6 12M11 2c0 5-6 7-6 12",
  skipped: "M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13M3.5 12.5l9-9",
  overview: "M2 2h5v7H2zM9.5 2H14v4H9.5zM2 11.5h5V14H2zM9.5 8.5H14V14H9.5z",
  applications: "M8 1.5 14.5 5 8 8.5 1.5 5zM1.5 8 8 11.5 14.5 8M1.5 11 8 14.5 14.5 11",
  jobs: "M8 1.5 14 5v6l-6 3.5L2 11V5zM2 5l6 3.5L14 5M8 8.5v6",
  services: "M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13M1.5 8h13M8 1.5c-3.5 3.5-3.5 9.5 0 13 3.5-3.5 3.5-9.5 0-13",
  mesh: "M1.5 6h4v4h-4zM10.5 1.5h4v4h-4zM10.5 10.5h4v4h-4zM5.5 7l5-3M5.5 9l5 3M12.5 5.5v5",
  sources: "M3 1.5h3v3H3zM3 11.5h3v3H3zM10 3.5h3v3h-3zM4.5 4.5v7M11.5 6.5c0 3-7 2-7 5",
  nodes: "M4 4h8v8H4zM6.5 1.5V4M9.5 1.5V4M6.5 12v2.5M9.5 12v2.5M1.5 6.5H4M1.5 9.5H4M12 6.5h2.5M12 9.5h2.5",
  fleet: "M6 1.5h4v4H6zM1.5 10.5h4v4h-4zM10.5 10.5h4v4h-4zM8 5.5V8M3.5 10.5V8h9v2.5",
  servers: "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.1M4.5 11.25h.1",
  queue: "M2 4h8M2 8h8M2 12h8M13 3v10M11.5 4.5L13 3l1.5 1.5",
  evaluations: "M4 2v8a2 2 0 0 0 2 2h7M4 4a2 2 0 0 0 2 2h7M11 4l2 2-2 2M11 10l2 2-2 2",
  variables: "M3.5 7h9v7h-9zM5.5 7V4.5a2.5 2.5 0 0 1 5 0V7",
  storage: "M2.5 4c0 3 11 3 11 0s-11-3-11 0v8c0 3 11 3 11 0V4M2.5 8c0 3 11 3 11 0",
  access: "M8 2a3 3 0 1 0 0 6 3 3 0 0 0 0-6M2.5 14.5c0-5.5 11-5.5 11 0",
  notifiers: "M3 12V7a5 5 0 0 1 10 0v5M1.5 12h13M6.5 14.5h3",
  search: "M7 2a5 5 0 1 0 0 10A5 5 0 0 0 7 2M10.7 10.7 14 14",
  copy: "M5.5 5.5h8v8h-8zM3 10.5h-.5v-8h8V3",
  menu: "M2 4h12M2 8h12M2 12h12",
};

/** @typedef {keyof typeof ICONS} IconName */

/** @param {{name: IconName}} props */
export const Icon = ({ name }) => (
  <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
    <path d={ICONS[name]} />
  </svg>
);

/** @typedef {"good" | "busy" | "warn" | "bad" | "idle"} Tone */

/** @type {[Tone, string][]} */
const STATES = [
  ["good", "healthy running ready alive successful success passing leader valid synced"],
  ["busy", "starting deploying pending initializing draining syncing progressing"],
  ["warn", "waiting degraded blocked paused unknown disconnected full ineligible unplaced drifted orphaned reverted"],
  ["warn", "at_risk"],
  ["bad", "failing failed failure lost down unhealthy critical expired no_leader conflict"],
];

/** @type {(state: string) => Tone} */
export const toneOf = (state) => STATES.find(([, words]) => words.split(" ").includes(state))?.[0] ?? "idle";

/**
 * A state as a word, a colour and a shape.
 * @param {{of: string, tone?: Tone, icon?: IconName}} props
 */
export const State = ({ of, tone = toneOf(of), icon = tone }) => (
  <span class={`state ${tone}`}>
    <Icon name={icon} />
    {of === "scaled_to_zero" ? "scaled to 0" : of.replace("_", " ")}
  </span>
);

/** The present time, to the second. */
export const now = signal(Date.now());
setInterval(() => document.hidden || (now.value = Date.now()), 1000);

/** @param {{at: number | string | null | undefined}} props Nanoseconds since 1970, or RFC 3339. */
export function Time({ at }) {
  const ms = millis(at);
  if (!ms) return <span class="muted">–</span>;
  const age = Math.max(now.value, Date.now()) - ms;
  const text = Math.abs(age) < 2000 ? "now" : age > 0 ? `${duration(age)} ago` : `in ${duration(age)}`;
  // Formatting a local time is slow, and this runs each second for each row.
  const describe = (/** @type {{currentTarget: HTMLElement}} */ event) =>
    (event.currentTarget.title = new Date(ms).toLocaleString());
  return (
    <time datetime={new Date(ms).toISOString()} onPointerEnter={describe}>
      {text}
    </time>
  );
}

/** @param {{text: string}} props A sentence of the agent. Its times become relative, and its words in backticks code. */
export const Sentence = ({ text }) =>
  withShortIds(text)
    .replace(/^[a-z](?=[a-z]*(\s|$))/, (first) => first.toUpperCase())
    .replace(/, until (?=\d{4}-)/, ", ends ")
    .split(/(\d{4}-\d\d-\d\dT[\d:.]+Z|`[^`]+`)/)
    .map((part, index) =>
      index % 2 === 0 ? part : part.startsWith("`") ? <code>{part.slice(1, -1)}</code> : <Time at={part} />,
    );

/** @param {{text: string, what: string}} props */
export function Copy({ text, what }) {
  const [isCopied, setCopied] = useState(false);
  const copy = () => {
    // `navigator.clipboard` exists only on HTTPS and localhost.
    document.addEventListener(
      "copy",
      (event) => (event.preventDefault(), event.clipboardData?.setData("text/plain", text)),
      { once: true },
    );
    setCopied(document.execCommand("copy"));
  };
  return (
    <button
      type="button"
      class="icon-button"
      aria-label={`Copy ${what}`}
      title="Copy"
      onClick={copy}
      onBlur={() => setCopied(false)}
    >
      <Icon name={isCopied ? "good" : "copy"} />
    </button>
  );
}

/** @param {{id: string, href?: string}} props */
export const Id = ({ id, href }) =>
  href ? (
    <a class="mono" href={href} title={id}>
      {short(id)}
    </a>
  ) : (
    <span class="mono id" title={id}>
      {short(id)}
      <Copy text={id} what="the ID" />
    </span>
  );

/** @param {{text: string}} props A command to type. */
export const Command = ({ text }) => (
  <span class="command">
    <code>{text}</code>
    <Copy text={text} what="the command" />
  </span>
);

/**
 * A bar, and its figures as text beside it. With `used`, the bar of `value` is pale, and that of `used` lies on it.
 * @param {{value: number, used?: number, max: number, tone?: Tone, children?: Children}} props
 */
export function Bar({ value, used, max, tone, children }) {
  /** @param {number} amount */
  const fill = (amount) => (
    <span class={`fill ${tone ?? ""}`} style={{ width: `${Math.min((100 * amount) / (max || 1), 100)}%` }} />
  );
  return (
    <span class="bar">
      <span class="track">
        {fill(value)}
        {used !== undefined && fill(used)}
      </span>
      {children}
    </span>
  );
}

/**
 * A button that changes something, or opens the dialog for that. A read-only UI has none.
 * @param {{onClick: () => unknown, kind?: "primary" | "danger", small?: boolean, label?: string, children: Children}} props
 */
export const Action = ({ onClick, kind, small, label, children }) =>
  !settings.readOnly && (
    <button type="button" class={`button ${kind ?? ""} ${small ? "small" : ""}`} aria-label={label} onClick={onClick}>
      {children}
    </button>
  );

/** @typedef {[text: string, href: string]} Link */

/** @param {{tabs: Link[]}} props */
function Tabs({ tabs }) {
  const here = `${link(address.value.parts)}/`;
  const current =
    tabs.filter(([, href]) => here.startsWith(`${href.split("?")[0]}/`)).sort((a, b) => b[1].length - a[1].length)[0] ??
    tabs[0];
  return (
    <nav class="tabs" aria-label="Sections">
      {tabs.map((tab) => (
        <a href={tab[1]} aria-current={tab === current ? "page" : undefined}>
          {tab[0]}
        </a>
      ))}
    </nav>
  );
}

/**
 * The heading of a page, and the page. `state` also stands in the title of the browser's tab.
 * @param {{title: string, state?: string, crumbs?: Link[], note?: Children, actions?: Children, tabs?: Link[], children?: Children}} props
 */
export function Page({ title, state, crumbs, note, actions, tabs, children }) {
  useEffect(() => {
    document.title = [title, state?.replaceAll("_", " "), settings.label.text || "orch"].filter(Boolean).join(" · ");
  }, [title, state]);
  return (
    <>
      <header class="page-head">
        <div class="page-title">
          {crumbs && (
            <nav class="crumbs" aria-label="Path">
              {crumbs.map(([text, href]) => (
                <a href={href}>{text}</a>
              ))}
            </nav>
          )}
          <div class="row">
            <h1>{title}</h1>
            {state && <State of={state} />}
          </div>
          {note && <div class="muted">{note}</div>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {tabs && <Tabs tabs={tabs} />}
      {children}
    </>
  );
}

/** @param {{title: string, aside?: Children, children: Children}} props */
export function Section({ title, aside, children }) {
  const id = useId();
  return (
    <section aria-labelledby={id}>
      <div class="section-head">
        <h2 id={id}>{title}</h2>
        {aside && <div class="row">{aside}</div>}
      </div>
      {children}
    </section>
  );
}

/** @typedef {[name: string, value: Children]} Fact */

/** @param {{facts: Fact[]}} props Facts without a value are left out. */
export const Facts = ({ facts }) => (
  <dl class="facts card">
    {facts
      .map(
        ([name, value]) =>
          (value || value === 0) && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
      )
      .filter(Boolean)}
  </dl>
);

/** @param {{tone: Tone, title: Children, actions?: Children, children?: Children}} props */
export const Notice = ({ tone, title, actions, children }) => (
  <div class={`notice ${tone}`}>
    <Icon name={tone} />
    <div class="notice-text">
      <strong>{title}</strong>
      {children}
    </div>
    {actions && <div class="row">{actions}</div>}
  </div>
);

/** @param {{title: string, children?: Children}} props Says why there is nothing, and what to do. */
export const Empty = ({ title, children }) => (
  <div class="empty card">
    <strong>{title}</strong>
    {children}
  </div>
);

/** @param {{error: unknown, what?: string, isInDialog?: boolean}} props `what` is the thing that could not be read. */
export function Failure({ error, what, isInDialog }) {
  const { status, message } = /** @type {{status?: number, message: string}} */ (error);
  const code = codeOf(error);
  if (code === "no_server") return <Empty title={`Only a server knows ${what ?? "this"}`} />;
  if (code === "no_path_to_node")
    return (
      <div role="alert">
        <Notice tone="warn" title="The node does not answer" />
      </div>
    );
  if (status === 404 && what)
    return (
      <Empty title={`Cannot find ${what}`}>
        <p>It may have been removed. The agent says: {message}</p>
      </Empty>
    );
  const needsToken = ["permission_denied", "invalid_token", "needs_owner", "needs_local_token"].includes(code);
  if (!needsToken)
    return (
      <div role="alert">
        <Notice tone="bad" title={message} />
      </div>
    );
  if (!isTokenKnown.value) return null;
  const title =
    token.value && code === "permission_denied"
      ? `Your token may not ${what ? `read ${what}` : "do this"}`
      : "This needs a valid token";
  // A login at a provider leaves the page, and would lose its edits. All tabs get the token of the new one.
  const signIn =
    isInDialog || hasDrafts() ? (
      <a class="button" href={link(["settings", "tokens"])} target="_blank">
        Sign in, in a new tab
      </a>
    ) : (
      <a class="button" href={link(["settings", "tokens"], { back: location.pathname + location.search })}>
        Sign in
      </a>
    );
  return (
    <div role="alert">
      <Notice tone="warn" title={title} actions={signIn}>
        <p>The agent says: {message}</p>
      </Notice>
    </div>
  );
}

/**
 * `render` of the data, or why there is none.
 * @template T
 * @param {Read<T>} read
 * @param {string} what Such as "the job".
 * @param {(data: T) => Children} render
 * @returns {Children}
 */
export function loaded(read, what, render) {
  if (read.data !== undefined) return render(read.data);
  return read.error ? <Failure error={read.error} what={what} /> : <p class="loading muted">Loading {what}…</p>;
}

/**
 * Loads a style sheet that is not part of `styles.css`: that of a library, or one that overrides it.
 * @param {string} file Below `web`.
 */
export const loadStyle = (file) =>
  new Promise((onload, onerror) =>
    document.head.append(
      Object.assign(document.createElement("link"), { rel: "stylesheet", href: asset(file), onload, onerror }),
    ),
  );
