// Signing in with a token, a JWT or OpenID Connect, and what the token permits.
import { chooseNamespace, externalLink, navigate, param, region, ROOT, setParams } from "../../core/address.js";
import { useAnswer } from "../../core/answer.js";
import { json, needsServer, request } from "../../core/api.js";
import { millis } from "../../core/format.js";
import { hasLeader, useRead } from "../../core/read.js";
import { isTokenKnown, setToken, tabStorage, token } from "../../core/session.js";
import { signal, useState } from "../../lib/core.js";
import { Command, Facts, Id, loaded, Notice, Page, Section, Time } from "../../parts/basics.js";
import { tags } from "../../parts/cells.js";
import { entered, Field, submitted } from "../../parts/form.js";
import { AclsOff } from "./acls_off.js";
import { Rights } from "./rights.js";

/** @import {AclAuthMethodListStub, AclToken, Answer, Body, PolicyText, Route} from "../../core/api_types.js" */

const BEGUN_LOGIN = "orch.oidc";
const RedirectURI = `${location.origin}${ROOT}settings/tokens`;
const attempt = signal(/** @type {{isBusy?: boolean, error?: Error}} */ ({}));

/**
 * A request without the present token, which may have expired.
 * @type {<R extends Route<"PUT">>(route: R, body: Body<R>, params?: {region: string}) => Promise<Answer<R, "PUT">>}
 */
const anonymously = (route, body, params) => request(route, { method: "PUT", body, params, secret: "" }).then(json);

/** @param {() => Promise<unknown>} steps */
async function signIn(steps) {
  attempt.value = { isBusy: true };
  attempt.value = await steps().then(
    () => ({}),
    (error) => ({ error }),
  );
}

/** @type {(secret: string, remember: boolean, back: string) => void} */
function enter(secret, remember, back) {
  setToken(secret, { remember });
  // Parsing resolves `..`, which could lead out of the UI.
  const to = back.startsWith(ROOT) && new URL(back, location.origin);
  if (to && to.pathname.startsWith(ROOT)) navigate(to.pathname + to.search);
}

function leave() {
  // The next user may have no right in this namespace.
  chooseNamespace("*");
  setToken("");
}

/** @type {(AuthMethodName: string, remember: boolean) => Promise<void>} */
async function leaveForProvider(AuthMethodName, remember) {
  if (!tabStorage) throw new Error("This browser lets the page store nothing, which a login with OIDC needs");
  const ClientNonce = crypto.getRandomValues(new Uint32Array(6)).join("-");
  const { AuthURL } = await anonymously("/acl/oidc/auth-url", { AuthMethodName, ClientNonce, RedirectURI });
  if (!externalLink(AuthURL)) throw new Error("The provider's address is not one of HTTP");
  // This form also stands in place of a page that needs a token.
  const back = param("back") || (RedirectURI.endsWith(location.pathname) ? "" : location.pathname + location.search);
  tabStorage.setItem(
    BEGUN_LOGIN,
    JSON.stringify({ AuthMethodName, ClientNonce, remember, back, region: region.value }),
  );
  location.assign(AuthURL);
}

async function returnFromProvider() {
  const [Code, State, Iss, refusal] = [
    param("code"),
    param("state"),
    param("iss"),
    param("error_description") || param("error"),
  ];
  setParams({ code: "", state: "", iss: "", session_state: "", error: "", error_description: "" });
  const begun = JSON.parse(tabStorage?.getItem(BEGUN_LOGIN) ?? "null");
  tabStorage?.removeItem(BEGUN_LOGIN);
  if (!begun) throw new Error("This tab has not begun that login: sign in again");
  if (refusal) {
    setParams({ back: begun.back });
    throw new Error(`The provider says: ${refusal}`);
  }
  const { AuthMethodName, ClientNonce, remember, back } = begun;
  const granted = await anonymously(
    "/acl/oidc/complete-auth",
    { AuthMethodName, ClientNonce, RedirectURI, Code, State, Iss },
    { region: begun.region },
  );
  enter(granted.SecretID, remember, back);
}

// The provider's redirect loads the UI anew, so this runs before the page is drawn.
if (param("code") || param("state") || param("error")) void signIn(returnFromProvider);

function Forms() {
  const { data } = useAnswer(
    () => request("/acl/auth-methods", { params: { stale: true }, secret: "" }).then(json),
    "",
  );
  const [remember, setRemember] = useState(true);
  const isFirst = (/** @type {AclAuthMethodListStub} */ it) =>
    Number(it.Name === param("jwtAuthMethod")) * 2 + Number(it.Default);
  const methods = (/** @type {string} */ type) =>
    (data ?? []).filter((it) => it.Type === type).sort((a, b) => isFirst(b) - isFirst(a));
  const { isBusy, error } = attempt.value;
  const withToken = submitted((form) =>
    signIn(async () => {
      const secret = entered(form, "secret");
      if (!/^[!-~]+$/.test(secret)) throw new Error("A token has no spaces or accents: paste its secret ID");
      // A stale read works without a leader, when the pages are needed most. A new token may not have reached this server yet.
      await request("/acl/token/self", { secret, params: { stale: true } }).catch(async (error) => {
        // A client without a server checks tokens only for its own routes.
        if (needsServer(error)) await request("/allocations", { secret, params: { namespace: "*", per_page: 1 } });
        else if (hasLeader.peek()) await request("/acl/token/self", { secret });
        else throw error;
      });
      enter(secret, remember, param("back"));
    }),
  );
  const withJwt = submitted((form) =>
    signIn(async () => {
      const granted = await anonymously("/acl/login", {
        AuthMethodName: entered(form, "method"),
        LoginToken: entered(form, "jwt"),
      });
      enter(granted.SecretID, remember, param("back"));
    }),
  );
  return (
    <div class="sign-in stack card padded">
      {error && (
        <div role="alert">
          <Notice tone="bad" title="You are not signed in">
            <p>{error.message}</p>
          </Notice>
        </div>
      )}
      {methods("OIDC").map(({ Name }) => (
        <form class="stack" onSubmit={submitted(() => signIn(() => leaveForProvider(Name, remember)))}>
          <button class="button primary" disabled={isBusy}>
            Sign in with {Name}
          </button>
        </form>
      ))}
      <form class="stack" onSubmit={withToken}>
        <Field label="Secret ID of a token" name="secret" type="password" required />
        <button class={`button ${methods("OIDC").length ? "" : "primary"}`} disabled={isBusy}>
          Sign in with the token
        </button>
      </form>
      {methods("JWT").length > 0 && (
        <form class="stack" onSubmit={withJwt}>
          <div class="field-pair">
            <Field label="JWT" name="jwt" type="password" required />
            <Field label="Auth method" name="method" options={methods("JWT").map((it) => [it.Name])} />
          </div>
          <button class="button" disabled={isBusy}>
            Sign in with the JWT
          </button>
        </form>
      )}
      <label class="choice">
        <input type="checkbox" checked={remember} onChange={() => setRemember(!remember)} />
        Remember in this tab
      </label>
      <p class="muted">
        The token is forgotten when the tab is closed; without this, at each reload. From a terminal that has a token,
        or with sudo on a server of a private cluster:
      </p>
      <Command text="orch ui -authenticate" />
    </div>
  );
}

/** @param {{own: AclToken, policies: PolicyText[]}} props */
const Account = ({ own, policies }) => (
  <>
    <Facts
      facts={[
        ["Name", own.Name],
        ["Type", own.Type],
        ["Accessor ID", <Id id={own.AccessorID} />],
        ["Roles", tags(own.Roles?.map((role) => role.Name))],
        ["Created", <Time at={own.CreateTime} />],
        ["Expires", millis(own.ExpirationTime) ? <Time at={own.ExpirationTime} /> : "never"],
      ]}
    />
    {own.Type === "management" ? (
      <Notice tone="warn" title="This token may do everything">
        <p>For daily work, create one with policies.</p>
      </Notice>
    ) : policies.length ? (
      <>
        <Rights policies={policies} />
        {policies.map((it) => (
          <Section title={`Policy ${it.Name}`}>
            <pre class="card">{it.Rules}</pre>
          </Section>
        ))}
      </>
    ) : (
      <Notice tone="warn" title="This token has no policy that exists, and permits nothing" />
    )}
  </>
);

export default function SignIn() {
  const rights = useRead("/orch/acl/permissions", { every: 30_000 });
  const own = useRead(token.value ? "/acl/token/self" : null, { every: 30_000 });
  const signOut = token.value && (
    <button type="button" class="button" onClick={leave}>
      Sign out
    </button>
  );
  if (rights.error?.status === 400)
    return (
      <Page title="Sign in" actions={signOut}>
        <AclsOff />
      </Page>
    );
  const isRefused = own.error?.status === 403 || own.error?.status === 404;
  if (!token.value || isRefused) {
    return (
      <Page title="Sign in" actions={signOut}>
        {isRefused && (
          <Notice tone="warn" title="Your token is not valid any more">
            <p>The agent says: {own.error?.message}</p>
          </Notice>
        )}
        {isTokenKnown.value && (rights.data || rights.error) && <Forms />}
      </Page>
    );
  }
  return (
    <Page title="Your token" actions={signOut}>
      {loaded(own, "your token", (it) =>
        loaded(rights, "your policies", ({ Policies }) => <Account own={it} policies={Policies ?? []} />),
      )}
      {param("back") && (
        <Section title="Use another token">
          <Forms />
        </Section>
      )}
    </Page>
  );
}
