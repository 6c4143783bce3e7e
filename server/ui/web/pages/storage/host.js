// The address of a host volume, and the end of a request that makes one.
import { link, navigate } from "../../core/address.js";
import { Notice, Sentence } from "../../parts/basics.js";
import { ask } from "../../parts/dialog.js";

/** @import {Answer} from "../../core/api_types.js" */

/** @type {(ID: string, Namespace: string) => string} */
export const volumeLink = (ID, Namespace) => link(["storage", "volumes", "dynamic", `${ID}@${Namespace}`]);

/** @param {Answer<"/volume/host/create", "PUT">} written Opens the new volume's page, with the agent's warnings. */
export function openWritten({ Volume, Warnings }) {
  navigate(volumeLink(Volume.ID, Volume.Namespace));
  if (!Warnings) return;
  ask({ title: `${Volume.Name} exists now`, body: <Notice tone="warn" title={<Sentence text={Warnings} />} /> });
}
