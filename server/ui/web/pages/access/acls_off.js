import { useRead } from "../../core/read.js";
import { Command, Empty } from "../../parts/basics.js";

/** The accessor of the owner's token, which only a private cluster has. */
export const OWNER = "00000000-0000-0000-0000-006f776e6572";

/** What stands in for policies and tokens in a cluster that is not secured. */
export function AclsOff() {
  const { data } = useRead("/agent/self");
  if (!data) return null;
  const callers =
    data.stats.security?.access === "private"
      ? "This cluster is private: its owner may do everything, and nobody else anything. To give others tokens of their own"
      : "This cluster is open: everyone who reaches this address may do everything, and needs no token. To change that";
  return (
    <Empty title="Access control is off">
      <p>{callers}, run this on the machine of a server:</p>
      <Command text="sudo orch operator secure" />
    </Empty>
  );
}
