// The end of a task's output, read from its node alone. The merged log needs a server.
import { param } from "../../core/address.js";
import { useAnswer } from "../../core/answer.js";
import { path, request } from "../../core/api.js";
import { bytes } from "../../core/format.js";
import { useEffect, useLayoutEffect, useRef } from "../../lib/core.js";
import { Empty, loaded } from "../../parts/basics.js";
import { Choice } from "../logs/search.js";
import { plainText } from "../logs/text.js";

const TAIL_BYTES = 64 * 1024;
const TAIL_EVERY_MS = 2000;

/** @param {{text: string}} props Follows the end, unless the user has scrolled away from it. */
function Tail({ text }) {
  const box = useRef(/** @type {HTMLPreElement | null} */ (null));
  const wasAtEnd = !box.current || box.current.scrollTop + box.current.clientHeight >= box.current.scrollHeight - 2;
  useLayoutEffect(() => void (wasAtEnd && box.current?.scrollTo(0, box.current.scrollHeight)), [text]);
  return (
    <pre class="card file-text" ref={box} tabindex={0} role="group" aria-label="Output">
      {text.split("\n").map(plainText).join("\n")}
    </pre>
  );
}

/** @param {{id: string, tasks: string[]}} props */
export function LocalLog({ id, tasks }) {
  const [task, type] = [tasks.find((name) => name === param("task")) ?? tasks[0], param("type") || "stdout"];
  const params = { task, type, plain: true, origin: "end", offset: TAIL_BYTES };
  const load = async () => ({ text: await (await request(path("/client/fs/logs/{alloc_id}", id), { params })).text() });
  const read = useAnswer(load, `${id} ${task} ${type}`);
  // Each answer starts the timer of the next read, so reads do not pile up on a slow line.
  useEffect(() => {
    const timer = (read.data || (read.error && read.error.status !== 403)) && setTimeout(read.reload, TAIL_EVERY_MS);
    return () => clearTimeout(timer || undefined);
  }, [read.data, read.error]);
  return (
    <>
      <div class="row">
        {tasks.length > 1 && (
          <Choice name="task" label="Task" options={tasks.map((name, index) => [index ? name : "", name])} />
        )}
        <Choice
          name="type"
          label="Stream"
          options={[
            ["", "stdout"],
            ["stderr", "stderr"],
          ]}
        />
        <span class="muted">Without a server, this is the last {bytes(TAIL_BYTES)} of one stream.</span>
      </div>
      {loaded(read, "the log", ({ text }) =>
        text ? <Tail key={`${task} ${type}`} text={text} /> : <Empty title="No output yet" />,
      )}
    </>
  );
}
