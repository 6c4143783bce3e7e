// Prepares the files of the web UI for the binary. Usage: node bundle.js DIRECTORY, in which the libraries are installed.
//
// Each module in `web/lib` becomes one file with the libraries that it exports. Our own files stay
// apart, and only lose their comments and long names.
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, relative, resolve } from "node:path";
import { gzipSync } from "node:zlib";

const out = resolve(process.argv[2] ?? "");
const modules = join(out, "node_modules");
/** @type {typeof import("esbuild")} */
const esbuild = createRequire(join(out, "package.json"))("esbuild");

/**
 * @param {string} directory
 * @returns {string[]}
 */
function filesBelow(directory) {
  const entries = readdirSync(directory, { withFileTypes: true });
  return entries.flatMap((it) => (it.isDirectory() ? filesBelow(join(directory, it.name)) : [join(directory, it.name)]));
}

/** @param {string} directory A package. */
function licence(directory) {
  const { name, version } = JSON.parse(readFileSync(join(directory, "package.json"), "utf8"));
  const file = readdirSync(directory).find((it) => /^licen[cs]e/i.test(it));
  if (!file) throw new Error(`${name} has no licence file`);
  const rule = "=".repeat(80);
  return `${rule}\n${name} ${version}\n${rule}\n\n${readFileSync(join(directory, file), "utf8").trim()}\n`;
}

/** @type {Map<string, Uint8Array>} */
const files = new Map();
for (const path of filesBelow("web")) {
  if (path.startsWith("web/lib/") || path.endsWith(".d.ts")) continue;
  const loader = path.endsWith(".js") ? "js" : path.endsWith(".css") ? "css" : null;
  const source = readFileSync(path);
  const options = /** @type {const} */ ({ minify: true, charset: "utf8", format: loader === "js" ? "esm" : undefined, sourcefile: path });
  files.set(relative("web", path), loader ? Buffer.from(esbuild.transformSync(source, { ...options, loader }).code) : source);
}

// Copied, so that imports resolve to the installed libraries and not to those of a checkout's own `npm ci`.
const entries = join(out, "lib");
rmSync(entries, { recursive: true, force: true });
mkdirSync(entries);
for (const path of filesBelow("web/lib")) writeFileSync(join(out, relative("web", path)), readFileSync(path));
const built = esbuild.buildSync({
  absWorkingDir: out,
  entryPoints: filesBelow(entries).sort(),
  outdir: "bundled/lib",
  bundle: true,
  format: "esm",
  minify: true,
  legalComments: "none",
  metafile: true,
  write: false,
});
for (const file of built.outputFiles) files.set(relative(join(out, "bundled"), file.path), file.contents);

const packages = Object.keys(built.metafile.inputs).flatMap((it) => /node_modules\/((@[^/]+\/)?[^/]+)/.exec(it)?.[1] ?? []);
const licences = [...new Set(packages)].sort().map((name) => licence(join(modules, name)));
files.set("licences.txt", Buffer.from(`The web UI of orch contains these packages from npm.\n\n${licences.join("\n")}`));

const hash = createHash("sha256");
const compressed = join(out, "compressed");
rmSync(compressed, { recursive: true, force: true });
const rows = [...files].sort(([a], [b]) => (a < b ? -1 : 1)).map(([path, contents]) => {
  hash.update(`${path} ${contents.length}\n`).update(contents);
  const target = join(compressed, `${path}.gz`);
  mkdirSync(dirname(target), { recursive: true });
  writeFileSync(target, gzipSync(contents, { level: 9 }));
  return `    ("${path}", include_bytes!(concat!(env!("OUT_DIR"), "/compressed/${path}.gz"))),\n`;
});
writeFileSync(join(out, "files.rs"), `[\n${rows.join("")}]\n`);
writeFileSync(join(out, "hash"), hash.digest("hex").slice(0, 16));
