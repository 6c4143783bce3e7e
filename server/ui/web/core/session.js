// This tab's side of the hub: the token, the state of the connection, and changes in the cluster.
import { signal } from "../lib/core.js";
import { asset, region, settings } from "./address.js";

/** @import {Event} from "./api_types.js" */
/** @import {FromHub, ToHub} from "./hub.js" */

/** In the tab's storage: the token, and after a space the mark of the last sign-out before it. */
const REMEMBERED = "orch.token";
/** In the storage of all tabs: the mark of the last sign-out. It reaches tabs that were away, and outlasts the hub. */
const SIGN_OUT = "orch.signOut";
/** Long enough for a slow link, because a tab with its own hub does not share the token of the others. */
const WORKER_TIMEOUT_MS = 10_000;

/** @type {(name: "sessionStorage" | "localStorage") => Storage | null} `null` where the browser forbids it. */
function storage(name) {
  try {
    return window[name];
  } catch {
    return null;
  }
}

/** The tab's own storage, which ends with it. */
export const tabStorage = storage("sessionStorage");
const sharedStorage = storage("localStorage");

const lastSignOut = () => sharedStorage?.getItem(SIGN_OUT) ?? "";

/** The token in the tab's storage, unless a tab has signed out since. */
function rememberedToken() {
  const [secret = "", signOut = ""] = (tabStorage?.getItem(REMEMBERED) ?? "").split(" ");
  return signOut === lastSignOut() ? secret : "";
}

/** @param {string} secret */
const remember = (secret) => tabStorage?.setItem(REMEMBERED, `${secret} ${lastSignOut()}`);

export const token = signal(rememberedToken());
/** Whether the hub has said if another tab is signed in. */
export const isTokenKnown = signal(false);
/** Whether there is no token, and nothing is permitted without one. */
export const isSignedOut = signal(false);
/** When the agent stopped answering; 0 while it answers. */
export const lostAt = signal(0);

/** @type {Set<(changes: Event[] | null) => void>} Each gets `null` if anything may have changed. */
export const listeners = new Set();

/** @type {string | undefined} The token that this tab has set, until the hub confirms it. Other tokens until then are older. */
let unconfirmedToken;

/** @param {FromHub} message */
function receive(message) {
  if (message.token === unconfirmedToken) unconfirmedToken = undefined;
  if (message.token !== undefined && unconfirmedToken === undefined) {
    // A tab whose token has expired signs in through another one.
    if (message.token && message.remember && rememberedToken()) remember(message.token);
    else if (!message.token || message.token !== rememberedToken()) tabStorage?.removeItem(REMEMBERED);
    token.value = message.token;
    isTokenKnown.value = true;
  }
  if (message.connected !== undefined) lostAt.value = message.connected ? 0 : lostAt.value || Date.now();
  if (message.changes || message.gap) for (const listener of listeners) listener(message.changes ?? null);
}

let knownSignOut = lastSignOut();

/** @type {MessagePort} */
let hub;
/** @type {(message: ToHub) => void} */
const send = (message) => hub.postMessage(message);

/** @param {MessagePort} port */
function join(port) {
  hub = port;
  hub.onmessage = (/** @type {MessageEvent<FromHub>} */ { data }) => receive(data);
  send({ base: settings.base, visible: !document.hidden, region: region.value, remembered: token.value || undefined });
}

function joinOwnHub() {
  const { port1, port2 } = new MessageChannel();
  void import("./hub.js").then(({ Hub }) => new Hub().add(port2));
  join(port1);
  // This hub does not hear of other tabs.
  const followSignOut = () => {
    if (knownSignOut === lastSignOut()) return;
    knownSignOut = lastSignOut();
    send({ token: "" });
  };
  addEventListener("storage", followSignOut);
  addEventListener("pageshow", followSignOut);
}

function joinSharedHub() {
  const url = asset("worker.js");
  // The policy makes only this one address, whatever it is asked for.
  const policy = /** @type {any} */ (globalThis).trustedTypes?.createPolicy("orch", { createScriptURL: () => url });
  const worker = new SharedWorker(policy?.createScriptURL("") ?? url, { type: "module" });
  join(worker.port);
  // With cookies blocked, a browser creates the worker and never starts it.
  const giveUp = () => {
    if (isTokenKnown.value || hub !== worker.port) return;
    send({ leaves: true });
    hub.close();
    joinOwnHub();
  };
  worker.onerror = giveUp;
  setTimeout(giveUp, WORKER_TIMEOUT_MS);
}

try {
  joinSharedHub();
} catch {
  // The browser has no shared workers, or forbids them.
  joinOwnHub();
}
region.subscribe((name) => send({ region: name }));
document.addEventListener("visibilitychange", () => {
  send({ visible: !document.hidden });
  if (!document.hidden) receive({ gap: true });
});
addEventListener("pagehide", () => send({ leaves: true }));

/**
 * Signs all tabs in, or out if `secret` is empty.
 * @param {string} secret
 * @param {{remember?: boolean}} [options] `remember` keeps the token across reloads of this tab.
 */
export function setToken(secret, { remember: isRemembered = true } = {}) {
  if (!secret) sharedStorage?.setItem(SIGN_OUT, crypto.getRandomValues(new Uint32Array(2)).join("-"));
  knownSignOut = lastSignOut();
  if (isRemembered && secret) remember(secret);
  else tabStorage?.removeItem(REMEMBERED);
  token.value = secret;
  unconfirmedToken = secret;
  send({ token: secret, remember: isRemembered });
}
