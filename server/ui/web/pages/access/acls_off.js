import { Command, Empty } from "../../core/parts.js";
import { html } from "../../lib/core.js";

export const AclsOff = () => html`<${Empty} title="Access control is off">
  <p>Whoever reaches this address may do everything, and needs no token. To change that, run this on the machine of a server:</p>
  <${Command} text="orch operator secure" />
<//>`;
