// Starts the UI, and shows the page that the address names.
import { address, link, param, setParams } from "./core/address.js";
import { put } from "./core/api.js";
import { Frame } from "./core/frame.js";
import { useRead } from "./core/read.js";
import { isSignedOut, isTokenKnown, setToken, token } from "./core/session.js";
import { render, signal, useEffect, useErrorBoundary } from "./lib/core.js";
import { Empty, Notice, Page } from "./parts/basics.js";
import { note } from "./parts/dialog.js";
import { lazy } from "./parts/lazy.js";
import { findRoute } from "./routes.js";

/** @import {ComponentChildren as Children} from "preact" */

const NotFound = () => (
  <Page title="Not found">
    <Empty title="There is no page at this address">
      <a class="button" href={link([])}>
        Go to the overview
      </a>
    </Empty>
  </Page>
);

/** @param {{error: unknown}} props */
function Broken({ error }) {
  const reload = (
    <button type="button" class="button" onClick={() => location.reload()}>
      Reload
    </button>
  );
  return (
    <Page title="This page cannot be shown">
      <Notice tone="bad" title={String(error)} actions={reload}>
        <p>If the agent was upgraded, a reload gets its new pages.</p>
      </Notice>
    </Page>
  );
}

/** @param {{children: Children}} props */
function Guard({ children }) {
  const [error] = useErrorBoundary(reportError);
  return error ? <Broken error={error} /> : children;
}

const page = signal(/** @type {Children} */ (null));
let shownPath = "";

/** The last page stays until the code of the next has arrived. */
async function open() {
  const path = location.pathname;
  if (path === shownPath) return;
  const isFirst = !shownPath;
  shownPath = path;
  const route = findRoute(address.peek().parts);
  const content = await route?.load().then(
    (module) => <module.default {...route.params} />,
    (error) => <Broken error={error} />,
  );
  if (path !== shownPath) return;
  page.value = <Guard key={path}>{content ?? <NotFound />}</Guard>;
  if (isFirst) return;
  scrollTo(0, 0);
  document.querySelector("main")?.focus({ preventScroll: true });
}

/** Exchanges the secret of `orch ui -authenticate`, after taking it out of the address. */
async function exchangeOneTimeToken() {
  const secret = param("ott");
  if (!secret) return;
  setParams({ ott: "" });
  // The hub's greeting names the token from before, and would make this tab forget the new one.
  await new Promise((resolve) => isTokenKnown.subscribe((isKnown) => isKnown && resolve(null)));
  await put("/acl/token/onetime/exchange", { OneTimeSecretID: secret }).then(
    (answer) => setToken(answer.Token.SecretID),
    (error) => note(`The link cannot sign you in: ${error.message}`),
  );
}

const SignIn = lazy(() => import("./pages/access/sign_in.js"));

/** Without any rights, each page is the form to sign in, and becomes itself afterwards. */
function App() {
  const { data } = useRead(isTokenKnown.value && !token.value ? "/orch/acl/permissions" : null);
  const hasNoRights = !!data && !data.Management && !data.Policies?.length;
  useEffect(() => void (isSignedOut.value = hasNoRights), [hasNoRights]);
  const needsNoToken = address.value.parts[0] === "settings";
  return <Frame>{hasNoRights && !needsNoToken ? <SignIn /> : page.value}</Frame>;
}

// No `await` at the top level: in the binary, pages import this module.
void exchangeOneTimeToken().then(() => {
  address.subscribe(() => void open());
  render(<App />, /** @type {HTMLElement} */ (document.getElementById("app")));
});
