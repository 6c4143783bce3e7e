// The SharedWorker of all tabs.
import { Hub } from "./core/hub.js";

const hub = new Hub();
addEventListener("connect", (event) => /** @type {MessageEvent} */ (event).ports.forEach((tab) => hub.add(tab)));
