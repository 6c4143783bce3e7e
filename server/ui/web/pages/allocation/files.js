// The files of an allocation or task.
import { param, setParams } from "../../core/address.js";
import { path, request } from "../../core/api.js";
import { bytes, millis, number, short } from "../../core/format.js";
import { useRead } from "../../core/read.js";
import { useEffect, useLayoutEffect, useRef, useState } from "../../lib/core.js";
import { Empty, Failure, loaded, Time } from "../../parts/basics.js";
import { note } from "../../parts/dialog.js";
import { FilterLine, searchText, Table } from "../../parts/list.js";
import { saveFile } from "../logs/save.js";
import { plainText } from "../logs/text.js";

/** @import {ComponentChildren as Children} from "preact" */
/** @import {Allocation, FileInfo} from "../../core/api_types.js" */

const MAX_ENTRIES = 500;
const MAX_TEXT_BYTES = 256 * 1024;
const MAX_IMAGE_BYTES = 16 * 2 ** 20;
const FOLLOW_EVERY_MS = 1000;

/** @type {Record<string, (a: FileInfo, b: FileInfo) => number>} */
const ORDERS = {
  Name: (a, b) => a.Name.localeCompare(b.Name, "en", { numeric: true }),
  Size: (a, b) => b.Size - a.Size,
  ModTime: (a, b) => millis(b.ModTime) - millis(a.ModTime),
};

/** @param {{id: string, file: string, linkTo: (name: string) => string}} props */
function Directory({ id, file, linkTo }) {
  const read = useRead(path("/client/fs/ls/{alloc_id}", id), { params: { path: file } });
  /** @type {import("../../parts/list.js").Column<FileInfo>[]} */
  const columns = [
    {
      title: "Name",
      kind: "wide",
      sort: "Name",
      cell: (it) => (
        <a href={linkTo(it.Name)}>
          {it.Name}
          {it.IsDir && "/"}
        </a>
      ),
    },
    { title: "Size", kind: "number", sort: "Size", cell: (it) => !it.IsDir && bytes(it.Size) },
    { title: "Mode", kind: "minor", cell: (it) => <code class="muted">{it.FileMode}</code> },
    { title: "Changed", sort: "ModTime", cell: (it) => <Time at={it.ModTime} /> },
  ];
  return loaded(read, "the directory", (all) => {
    if (!all?.length) return <Empty title="This directory is empty" />;
    const [order, direction] = [ORDERS[param("sort")] ?? ORDERS.Name, param("desc") === "true" ? -1 : 1];
    const rows = all.filter((it) => it.Name.toLowerCase().includes(searchText().toLowerCase()));
    rows.sort((a, b) => Number(b.IsDir) - Number(a.IsDir) || direction * order(a, b));
    const table = (
      <Table
        label="Files"
        columns={columns}
        rows={rows.slice(0, MAX_ENTRIES)}
        defaultSort="Name"
        rowKey={(/** @type {FileInfo} */ it) => it.Name}
      />
    );
    return (
      <>
        {(all.length > 20 || searchText()) && <FilterLine label="Filter files" />}
        {rows.length ? table : <Empty title="The filter hides all files" />}
        {rows.length > MAX_ENTRIES && (
          <p class="muted">
            The first {MAX_ENTRIES} of {number(rows.length)}. Filter to find the others.
          </p>
        )}
      </>
    );
  });
}

/** @typedef {{text?: string, image?: string, error?: unknown}} Content Without any of them, the file is binary. */

/** @type {(id: string, file: string, size: number, fromEnd: boolean, signal: AbortSignal) => Promise<Content>} */
async function readContent(id, file, size, fromEnd, signal) {
  // SVG is shown as text: opened in a tab of its own, it would be a page of this site.
  const kind = size <= MAX_IMAGE_BYTES && /\.(png|jpe?g|gif|webp|avif)$/i.exec(file)?.[1];
  const offset = fromEnd && !kind ? Math.max(size - MAX_TEXT_BYTES, 0) : 0;
  const params = { path: file, offset, limit: kind ? MAX_IMAGE_BYTES : MAX_TEXT_BYTES };
  const data = await (await request(path("/client/fs/readat/{alloc_id}", id), { params, signal })).arrayBuffer();
  if (kind) return { image: URL.createObjectURL(new Blob([data], { type: `image/${kind.replace(/jpg/i, "jpeg")}` })) };
  const text = new TextDecoder().decode(data);
  return text.includes("\0")
    ? {}
    : {
        text: text
          .split("\n")
          .slice(offset && text.includes("\n") ? 1 : 0)
          .map(plainText)
          .join("\n"),
      };
}

/** @param {{id: string, file: string, info: FileInfo, follows: boolean}} props */
function Preview({ id, file, info, follows }) {
  const [content, setContent] = useState(/** @type {Content | null} */ (null));
  const reader = useRef({ ended: new AbortController(), queue: Promise.resolve(), wanted: 0 }).current;
  useEffect(() => () => reader.ended.abort(), []);
  useEffect(() => {
    // One read at a time: to cancel it at each change would show nothing of a busy file over a slow line.
    const turn = ++reader.wanted;
    const read = () =>
      readContent(id, file, info.Size, follows, reader.ended.signal).then(setContent, (error) => setContent({ error }));
    reader.queue = reader.queue.then(() => (turn === reader.wanted ? read() : undefined));
  }, [info.Size, info.ModTime, follows]);
  useEffect(() => () => URL.revokeObjectURL(content?.image ?? ""), [content]);
  const box = useRef(/** @type {HTMLPreElement | null} */ (null));
  useLayoutEffect(() => void (follows && box.current?.scrollTo(0, box.current.scrollHeight)), [content, follows]);

  if (!content) return <p class="loading muted">Loading the file…</p>;
  if (content.error) return <Failure error={content.error} what="the file" />;
  if (content.image)
    return (
      <div class="card padded file-image">
        <img src={content.image} alt={info.Name} />
      </div>
    );
  if (content.text === undefined)
    return (
      <Empty title="This file is not text">
        <p>Download it to open it.</p>
      </Empty>
    );
  if (!content.text) return <Empty title="This file is empty" />;
  return (
    <>
      <pre class="card file-text" ref={box} tabindex={0} role="group" aria-label="Content">
        {content.text}
      </pre>
      {info.Size > MAX_TEXT_BYTES && (
        <p class="muted">
          The {follows ? "last" : "first"} {bytes(MAX_TEXT_BYTES)}. The download has all of it.
        </p>
      )}
    </>
  );
}

/** @param {{id: string, file: string, name: string}} props */
function Download({ id, file, name }) {
  const [isBusy, setBusy] = useState(false);
  const download = async () => {
    setBusy(true);
    try {
      saveFile(name, [await (await request(path("/client/fs/cat/{alloc_id}", id), { params: { path: file } })).blob()]);
    } catch (error) {
      note(`Cannot download ${name}: ${/** @type {Error} */ (error).message}`);
    }
    setBusy(false);
  };
  return (
    <button type="button" class="button" disabled={isBusy} onClick={download}>
      {isBusy ? "Downloading…" : "Download"}
    </button>
  );
}

/** @param {{alloc: Allocation, task?: string, parts: string[], linkTo: (...parts: string[]) => string}} props */
export function Files({ alloc: { ID: id, TaskStates }, task, parts, linkTo }) {
  const steps = task ? [task, ...parts] : parts;
  // The `alloc` of an isolated task is a mount point, which is empty outside the task.
  const isShared = steps[1] === "alloc" && steps[0] in (TaskStates ?? {});
  const file = `/${steps.slice(Number(isShared)).join("/")}`;
  const follows = !!param("follow");
  const stat = useRead(path("/client/fs/stat/{alloc_id}", id), {
    params: { path: file },
    every: follows ? FOLLOW_EVERY_MS : undefined,
  });
  const names = [task ?? short(id), ...parts];
  /** @type {(name: string, index: number) => Children} */
  const crumb = (name, index) =>
    index < parts.length ? <a href={linkTo("fs", ...parts.slice(0, index))}>{name}</a> : <strong>{name}</strong>;
  return (
    <>
      <div class="section-head">
        <nav class="crumbs file-path" aria-label="Directories">
          {names.map(crumb)}
        </nav>
        {stat.data?.IsDir === false && (
          <div class="row">
            <span class="muted">
              {bytes(stat.data.Size)}, changed <Time at={stat.data.ModTime} />
            </span>
            <button type="button" class="button" aria-pressed={follows} onClick={() => setParams({ follow: !follows })}>
              Follow
            </button>
            <Download id={id} file={file} name={names.at(-1) ?? ""} />
          </div>
        )}
      </div>
      {loaded(stat, parts.length ? "the file" : "the allocation's directory", (info) =>
        info.IsDir ? (
          <Directory id={id} file={file} linkTo={(/** @type {string} */ name) => linkTo("fs", ...parts, name)} />
        ) : (
          <Preview id={id} file={file} info={info} follows={follows} />
        ),
      )}
    </>
  );
}
