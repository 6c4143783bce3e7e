// The notifiers, which send a message when something needs a person.
import { namespace, ROOT } from "../core/address.js";
import { path, put, remove } from "../core/api.js";
import { millis } from "../core/format.js";
import { useRead } from "../core/read.js";
import { signal } from "../lib/core.js";
import { Action, Command, Empty, loaded, Page, State, Time } from "../parts/basics.js";
import { ask } from "../parts/dialog.js";
import { entered, Field, NamespaceField } from "../parts/form.js";
import { Table } from "../parts/list.js";

/** @import {Notifier, NotifierFormat} from "../core/api_types.js" */

/** Notifiers have no events. */
const EVERY_MS = 5000;

const FORMATS = [
  ["", "By the URL"],
  ["slack"],
  ["discord"],
  ["ntfy"],
  ["alertmanager"],
  ["json"],
  ["heartbeat", "heartbeat: calls a dead man's switch"],
];
const MUTES = [
  ["1h", "1 hour"],
  ["8h", "8 hours"],
  ["1d", "1 day"],
  ["7d", "1 week"],
];

/** The last test of each notifier from this tab. The servers keep no record of tests. */
const tests = signal(/** @type {Record<string, {at: number, error?: string}>} */ ({}));

/** @param {() => void} reload */
const add = (reload) =>
  ask({
    title: "Add a notifier",
    body: (
      <>
        <p>It sends a message when something has needed you for a minute, and another when that ends.</p>
        <Field label="Name" name="name" required pattern="\w[\w\-]*" />
        <Field
          label="URL"
          name="url"
          type="password"
          required
          hint="A webhook of Slack or Discord, a topic of ntfy, or an Alertmanager. It is never shown again."
        />
        <div class="field-pair">
          <Field label="Format" name="format" options={FORMATS} />
          <NamespaceField />
        </div>
      </>
    ),
    action: "Add",
    run: async (form) => {
      const Format = /** @type {NotifierFormat} */ (entered(form, "format")) || null;
      const body = { URL: entered(form, "url"), Format, Link: location.origin + ROOT.replace(/\/ui\/$/, "") };
      const params = { namespace: entered(form, "namespace"), create: true };
      await put(path("/orch/notifier/{name}", entered(form, "name")), body, params);
      reload();
    },
  });

/** @param {Notifier} notifier */
const test = ({ Name, Namespace, Origin }) =>
  ask({
    title: `Test ${Name}?`,
    body: <p>This sends a test message to {Origin}.</p>,
    action: "Send",
    run: async () => {
      const outcome = await put(path("/orch/notifier/{name}/test", Name), undefined, { namespace: Namespace });
      tests.value = { ...tests.value, [`${Name}@${Namespace}`]: { at: Date.now(), error: outcome.Error } };
      if (outcome.Error) throw new Error(outcome.Error);
      return "The test message was delivered";
    },
  });

/** @type {(notifier: Notifier, reload: () => void) => void} A muted one is unmuted. */
const mute = ({ Name, Namespace, MutedUntil }, reload) =>
  ask({
    title: `${MutedUntil ? "Unmute" : "Mute"} ${Name}?`,
    body: (
      <>
        {!MutedUntil && <Field label="For" name="for" options={MUTES} />}
        <p>What still lasts at the end of the mute is reported then.</p>
      </>
    ),
    action: MutedUntil ? "Unmute" : "Mute",
    run: (form) =>
      put(path("/orch/notifier/{name}/mute", Name), undefined, {
        namespace: Namespace,
        for: entered(form, "for") || "0s",
      }).then(reload),
  });

/** @type {(notifier: Notifier, reload: () => void) => void} */
const destroy = ({ Name, Namespace }, reload) =>
  ask({
    title: `Delete ${Name}?`,
    body: <p>Its receiver gets no more messages, not even about the end of present problems.</p>,
    action: "Delete",
    danger: true,
    run: () => remove(path("/orch/notifier/{name}", Name), { namespace: Namespace }).then(reload),
  });

/** @param {Notifier} notifier */
function state({ Name, Namespace, MutedUntil, DeliveredAt, Error: error }) {
  if (MutedUntil)
    return (
      <>
        <State of="muted" />{" "}
        <span class="muted">
          (ends <Time at={MutedUntil} />)
        </span>
      </>
    );
  if (error)
    return (
      <>
        <State of="failing" /> It {error}
      </>
    );
  const tested = tests.value[`${Name}@${Namespace}`];
  if (tested?.error && tested.at > millis(DeliveredAt))
    return (
      <>
        <State of="test failed" tone="bad" /> {tested.error}
      </>
    );
  return tested || millis(DeliveredAt) ? <State of="ready" /> : <State of="nothing sent yet" tone="idle" />;
}

/** @type {(reload: () => void) => import("../parts/list.js").Column<Notifier>[]} */
const columnsWith = (reload) => [
  { title: "Notifier", cell: (it) => it.Name },
  { title: "Reports on", cell: (it) => (it.Scope === "cluster" ? "The whole cluster" : `Namespace ${it.Namespace}`) },
  {
    title: "Receiver",
    cell: (it) => (
      <>
        {it.Origin} <span class="tag">{it.Format}</span>
      </>
    ),
  },
  { title: "State", kind: "wide wrap", cell: state },
  { title: "Firing", kind: "number minor", cell: (it) => it.Firing },
  { title: "Last message", kind: "minor", cell: (it) => <Time at={it.DeliveredAt} /> },
  {
    title: "Actions",
    kind: "actions",
    cell: (it) => (
      <>
        <Action small label={`Test ${it.Name}`} onClick={() => test(it)}>
          Test
        </Action>
        {it.Format !== "heartbeat" && (
          <Action small label={`${it.MutedUntil ? "Unmute" : "Mute"} ${it.Name}`} onClick={() => mute(it, reload)}>
            {it.MutedUntil ? "Unmute" : "Mute"}
          </Action>
        )}
        <Action small label={`Delete ${it.Name}`} onClick={() => destroy(it, reload)}>
          Delete
        </Action>
      </>
    ),
  },
];

const NoNotifiers = () => (
  <Empty title="No notifiers that your token may see">
    <p>A notifier of the whole cluster is shown only to management tokens.</p>
    <p>
      A notifier sends what the overview lists under "What needs you" to Slack, Discord, ntfy, Alertmanager or any
      webhook.
    </p>
    <Command text="orch notify add -url https://ntfy.sh/my-secret-topic phone" />
  </Empty>
);

export default function Notifiers() {
  const read = useRead("/orch/notifiers", { params: { namespace: namespace() }, every: EVERY_MS });
  const rowKey = (/** @type {Notifier} */ it) => `${it.Name}@${it.Namespace}`;
  return (
    <Page
      title="Notifiers"
      actions={
        <Action kind="primary" onClick={() => add(read.reload)}>
          Add a notifier
        </Action>
      }
    >
      {loaded(read, "notifiers", (rows) =>
        rows.length ? (
          <Table label="Notifiers" columns={columnsWith(read.reload)} rows={rows} rowKey={rowKey} />
        ) : (
          <NoNotifiers />
        ),
      )}
    </Page>
  );
}
